// Loads the .proto files at run time. `npm run generate` writes them, and the matching types.

import { fileURLToPath } from "node:url";
import { loadPackageDefinition } from "@grpc/grpc-js";
import { loadSync, type MessageTypeDefinition } from "@grpc/proto-loader";
import type { ProtoGrpcType as AuthProtos } from "../generated/auth_service.js";
import type { ProtoGrpcType as TokenProtos } from "../generated/token_service.js";

const files = [
  "tidemark/auth/v1/auth_service.proto",
  "tidemark/token/v1/token_service.proto",
  "google/rpc/status.proto",
  "google/rpc/error_details.proto",
];
// Relative to dist/src, where this file runs.
const includeDirs = [fileURLToPath(new URL("../../proto", import.meta.url))];
const definition = loadSync(files, { includeDirs, longs: Number, enums: String, defaults: true });
const { tidemark } = loadPackageDefinition(definition) as unknown as AuthProtos & TokenProtos;

export const { AuthService } = tidemark.auth.v1;
export const { TokenService } = tidemark.token.v1;

type Decoder<Message> = MessageTypeDefinition<object, Message>;
export const Status = definition["google.rpc.Status"] as Decoder<{ details: { type_url: string; value: Buffer }[] }>;
export const ErrorInfo = definition["google.rpc.ErrorInfo"] as Decoder<{ reason: string }>;
