// Loads the .proto files at run time. `npm run generate` writes the matching types.

import { fileURLToPath } from "node:url";
import { loadPackageDefinition } from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";
import type { ProtoGrpcType as AuthProtos } from "../generated/auth_service.js";
import type { ProtoGrpcType as DetailProtos } from "../generated/error_details.js";

// Relative to dist/src, where this file runs.
const includeDirs = ["../../../../../proto", "../.."].map((path) =>
  fileURLToPath(new URL(path, import.meta.url)),
);
const definition = loadSync(["tidemark/auth/v1/auth_service.proto", "error_details.proto"], {
  includeDirs,
  longs: Number,
  defaults: true,
});
const protos = loadPackageDefinition(definition) as unknown as AuthProtos & DetailProtos;

export const { AuthService } = protos.tidemark.auth.v1;
export const { Status, ErrorInfo, RetryInfo } = protos.details;
