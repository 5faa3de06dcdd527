// The calls of a front end and a back end. The channel retries them, with the same request id.

import type { requestCallback, ServiceError } from "@grpc/grpc-js";
import type { AuthServiceClient } from "../generated/tidemark/auth/v1/AuthService.js";
import type { BeginLoginResponse__Output } from "../generated/tidemark/auth/v1/BeginLoginResponse.js";
import type { VerifyFactorResponse__Output } from "../generated/tidemark/auth/v1/VerifyFactorResponse.js";
import type { IntrospectTokenResponse__Output } from "../generated/tidemark/token/v1/IntrospectTokenResponse.js";
import type { TokenServiceClient } from "../generated/tidemark/token/v1/TokenService.js";
import { newMetadata, newRequestId } from "./channel.js";
import { ErrorInfo, Status } from "./protos.js";

/** Logs people in and out. `clientAddress` is the person's IP address, which the rate limits count by. */
export class FrontEnd {
  constructor(readonly client: AuthServiceClient) {}

  /** Succeeds for a wrong password too. Only `verifyFactor` gives the result. */
  beginLogin(userId: string, option: string, password: string, clientAddress: string) {
    const request = { requestId: newRequestId(), userId, option, password, clientAddress };
    return promised<BeginLoginResponse__Output>((done) => this.client.BeginLogin(request, newMetadata(), done));
  }

  /** Returns the token. After ALREADY_DONE or LINE_CHANGED, let the person start again. */
  verifyFactor(loginId: string, code: string, clientAddress: string) {
    const request = { requestId: newRequestId(), loginId, code, clientAddress };
    return promised<VerifyFactorResponse__Output>((done) => this.client.VerifyFactor(request, newMetadata(), done));
  }

  async logout(token: string, clientAddress: string) {
    const metadata = newMetadata();
    metadata.set("authorization", `Bearer ${token}`);
    await promised((done) => this.client.Logout({ requestId: newRequestId(), clientAddress }, metadata, done));
  }
}

/** Checks tokens. Its channel goes to the back listener, with a back end's certificate. */
export class BackEnd {
  constructor(readonly client: TokenServiceClient) {}

  /** A token that has ended, or lacks the scope, is not an error: it is not `active`. */
  async checkToken(accessToken: string, scope: string) {
    const request = { accessToken, portal: "PORTAL_CCMS", scope, activity: true } as const;
    const response = await promised<IntrospectTokenResponse__Output>((done) =>
      this.client.IntrospectToken(request, newMetadata(), done),
    );
    return response.introspection;
  }
}

/** Returns a reason such as CREDENTIALS_REJECTED, or "" if no node responded. */
export function reason(error: unknown): string {
  const [status] = (error as Partial<ServiceError>).metadata?.get("grpc-status-details-bin") ?? [];
  const details = Buffer.isBuffer(status) ? Status.deserialize(status).details : [];
  const info = details.find((detail) => detail.type_url.endsWith("/google.rpc.ErrorInfo"));
  return info ? ErrorInfo.deserialize(info.value).reason : "";
}

function promised<Response>(call: (done: requestCallback<Response>) => void): Promise<Response> {
  return new Promise((resolve, reject) => {
    call((error, response) => {
      if (error) reject(error);
      else resolve(response as Response);
    });
  });
}
