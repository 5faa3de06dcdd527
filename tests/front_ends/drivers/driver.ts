// Makes the TypeScript example's calls for the conformance run. client.py describes the protocol.

import { createInterface } from "node:readline";
import type { ServiceError } from "@grpc/grpc-js";
import { connect } from "./channel.js";
import { BackEnd, FrontEnd, reason } from "./login.js";
import { AuthService, TokenService } from "./protos.js";

const arg = (index: number) => process.argv[index + 2] ?? "";
const files = (at: number) => ({ serviceConfig: arg(1), ca: arg(2), cert: arg(at), key: arg(at + 1) });
const front = new FrontEnd(connect(AuthService, arg(3), arg(0), files(4)));
const back = new BackEnd(connect(TokenService, arg(6), arg(0), files(7)));

async function call([method, first = "", second = "", third = "", fourth = ""]: string[]): Promise<unknown[]> {
  if (method === "BeginLogin") {
    const pending = await front.beginLogin(first, second, third, fourth);
    return [pending.loginId, pending.expireTime?.seconds];
  }
  if (method === "VerifyFactor") {
    const login = await front.verifyFactor(first, second, third);
    return [login.accessToken, login.carryForward];
  }
  if (method === "IntrospectToken") {
    const token = await back.checkToken(first, second);
    return token?.active ? [token.userId] : [];
  }
  await front.logout(first, second);
  return [];
}

for await (const line of createInterface(process.stdin)) {
  try {
    console.log(["OK", ...(await call(line.split("\t")))].join("\t"));
  } catch (error) {
    console.log([(error as ServiceError).code, reason(error), JSON.stringify(String(error))].join("\t"));
  }
}
