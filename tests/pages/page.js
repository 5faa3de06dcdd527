// What a page needs that calls tidemark itself, by gRPC-Web and with Connect's client: see
// docs/login/front-end.md, "Pages that call tidemark themselves". A front end would have the messages
// generated, and all of it in one file; here they are read from `descriptors.binpb`.

import { createFileRegistry, fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorSetSchema } from "@bufbuild/protobuf/wkt";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createGrpcWebTransport } from "@connectrpc/connect-web";

/** How long one call may take. */
const CALL_TIMEOUT_MS = 5_000;

const descriptors = await (await fetch("/descriptors.binpb")).arrayBuffer();
/** Every service and message that tidemark has. */
export const known = createFileRegistry(
  fromBinary(FileDescriptorSetSchema, new Uint8Array(descriptors)),
);

/** By how much this machine's clock is off, judged by the server that the page is from. */
const asked = await fetch(location.href, { method: "HEAD", cache: "no-store" });
const clockOffMs = Date.now() - Date.parse(asked.headers.get("date"));

/** A new UUIDv7 for a new intention. By the person's own clock it might be refused. */
export function requestId() {
  const time = (Date.now() - clockOffMs).toString(16).padStart(12, "0");
  const chance = crypto.randomUUID();
  return `${time.slice(0, 8)}-${time.slice(8)}-7${chance.slice(15)}`;
}

/** The auth API at an address: the page's own origin, or that of a proxy for the API alone. */
export function auth(address) {
  const transport = createGrpcWebTransport({
    baseUrl: address,
    defaultTimeoutMs: CALL_TIMEOUT_MS,
  });
  return createClient(known.getService("tidemark.auth.v1.AuthService"), transport);
}

/** The header that says who is logged in. */
export function bearer(token) {
  return { headers: { authorization: `Bearer ${token}` } };
}

/** What a refusal says: its reason for programs, and what the person is shown. */
export function refusal(error) {
  const refused = ConnectError.from(error);
  const detail = (name) => refused.findDetails(known.getMessage(`google.rpc.${name}`)).at(0);
  const info = detail("ErrorInfo");
  return {
    code: Code[refused.code],
    message: refused.rawMessage,
    reason: info?.reason,
    support: info?.metadata.support,
    reference: info?.metadata.reference,
    chinese: detail("LocalizedMessage")?.message,
  };
}

/** A login by smartcard. `sign` takes the bytes to the card, and answers its proof. */
export async function logInByCard(service, userId, password, sign) {
  const begun = await service.beginLogin({
    requestId: requestId(),
    userId,
    option: "ccms-smartcard-online-and-reports",
    password,
  });
  const card = await sign(toSign(begun.cardChallenge));
  return service.verifyFactor({
    requestId: requestId(),
    loginId: begun.loginId,
    factor: { case: "card", value: card },
  });
}

/** The bytes that a card signs for a challenge of the main line. */
function toSign(challenge) {
  const text = (value) => new TextEncoder().encode(value);
  const number = (value) => new Uint8Array(new BigUint64Array([value]).buffer).reverse();
  const cluster = challenge.line.cluster.replaceAll("-", "");
  const fields = [
    Uint8Array.from(cluster.match(/../g), (byte) => parseInt(byte, 16)),
    text(challenge.line.line),
    number(challenge.line.epoch),
    text(["", "ccms", "dms"][challenge.portal]),
    text(challenge.option),
    text(challenge.userId),
    challenge.nonce,
    number(challenge.expireUnixMs),
  ];
  const measured = fields.flatMap((field) => [...number(BigInt(field.length)), ...field]);
  return Uint8Array.from([...text("tidemark card login v1\0"), ...measured]);
}
