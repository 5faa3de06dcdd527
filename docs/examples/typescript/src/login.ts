// Logs a person in with a password and a one-time password, then logs them out.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { parseArgs } from "node:util";
import { credentials } from "@grpc/grpc-js";
import { v7 as newRequestId } from "uuid";
import type { BeginLoginRequest } from "../generated/tidemark/auth/v1/BeginLoginRequest.js";
import type { BeginLoginResponse__Output } from "../generated/tidemark/auth/v1/BeginLoginResponse.js";
import type { LogoutRequest } from "../generated/tidemark/auth/v1/LogoutRequest.js";
import type { VerifyFactorRequest } from "../generated/tidemark/auth/v1/VerifyFactorRequest.js";
import type { VerifyFactorResponse__Output } from "../generated/tidemark/auth/v1/VerifyFactorResponse.js";
import { CallError, Pool } from "./pool.js";
import { AuthService } from "./protos.js";

const USAGE = "usage: login.js USER_ID --node CENTRE=HOST:PORT... --ca PEM --cert PEM --key PEM";

async function logInAndOut(pool: Pool, userId: string, option: string, clientAddress: string): Promise<void> {
  // Read the input before making the id: the cluster rejects ids older than ten minutes.
  const password = await readSecret("Password:");
  const begin = { requestId: newRequestId(), userId, option, password, clientAddress } satisfies BeginLoginRequest;
  // This succeeds for a wrong password too. Only VerifyFactor gives the result.
  const { loginId } = await pool.call<BeginLoginResponse__Output>({
    label: `BeginLoginRequest ${begin.requestId}`,
    send: (client, ...rest) => client.BeginLogin(begin, ...rest),
  });

  const code = await readSecret("One-time password:");
  const verify = { requestId: newRequestId(), loginId, code, clientAddress } satisfies VerifyFactorRequest;
  const login = await pool.call<VerifyFactorResponse__Output>({
    label: `VerifyFactorRequest ${verify.requestId}`,
    send: (client, ...rest) => client.VerifyFactor(verify, ...rest),
    atMostOnce: true,
  });
  console.log(`logged in as ${login.account}`);
  for (const text of [login.functionStatus, login.notice]) {
    if (text) console.log(text);
  }

  const logout = { requestId: newRequestId(), clientAddress } satisfies LogoutRequest;
  await pool.call({
    label: `LogoutRequest ${logout.requestId}`,
    send: (client, ...rest) => client.Logout(logout, ...rest),
    token: login.accessToken,
  });
  console.log("logged out");
}

// With no output stream, a terminal does not echo what is typed.
const input = createInterface({ input: process.stdin, terminal: process.stdin.isTTY });
const lines = input[Symbol.asyncIterator]();

async function readSecret(prompt: string): Promise<string> {
  console.error(prompt);
  const line = await lines.next();
  if (line.done) throw new Error("the input ended");
  return line.value;
}

async function main(): Promise<void> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: {
      node: { type: "string", multiple: true },
      ca: { type: "string" },
      cert: { type: "string" },
      key: { type: "string" },
      "server-name": { type: "string", default: "www.ccass.com" },
      option: { type: "string", default: "ccms-otp-online" },
      "client-address": { type: "string", default: "127.0.0.1" },
    },
  });
  const [userId, ...extra] = positionals;
  const { node, ca, cert, key } = values;
  if (!userId || extra.length > 0 || !node || !ca || !cert || !key) throw new Error(USAGE);

  const tls = credentials.createSsl(readFileSync(ca), readFileSync(key), readFileSync(cert));
  // All nodes present the same name, whatever their address.
  const options = { "grpc.ssl_target_name_override": values["server-name"] };
  const pool = new Pool(
    node.map((text) => {
      const [centre, address] = text.split("=");
      if (!centre || !address) throw new Error(USAGE);
      return { centre, client: new AuthService(address, tls, options) };
    }),
  );
  try {
    await logInAndOut(pool, userId, values.option, values["client-address"]);
  } finally {
    pool.close();
  }
}

try {
  await main();
} catch (error) {
  console.error(`error: ${error instanceof Error ? error.message : String(error)}`);
  if (error instanceof CallError) {
    if (error.outcomeUnknown) console.error("The request may have been applied. Start again.");
    for (const key of ["reference", "support"]) {
      const value = error.metadata[key];
      if (value) console.error(`${key}: ${value}`);
    }
  }
  process.exitCode = 1;
} finally {
  input.close();
}
