// Reads and advances a cluster's simulated clock. No CLI command does, so this calls `ClockService`.

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { connect } from "node:http2";
import { setTimeout as sleep } from "node:timers/promises";
import { DEADLINE_MS } from "./process.js";

const varint = (n) => (n < 128 ? [n] : [(n % 128) + 128, ...varint(Math.floor(n / 128))]);
const bytesField = (number, bytes) => [number * 8 + 2, ...varint(bytes.length), ...bytes];

/** Both responses start with a `Timestamp`, which starts with its seconds. */
function readSeconds(message) {
  const rest = [...message.subarray(3)];
  const digits = rest.slice(0, rest.findIndex((byte) => byte < 128) + 1);
  return digits.reduceRight((sum, byte) => sum * 128 + (byte % 128), 0);
}

const GRPC_ABORTED = "10";
const RETRY_PAUSE_MS = 1000;

/** Rounds the time up, because a line refuses ids from before its last change of session. */
function requestId(seconds) {
  const time = ((seconds + 1) * 1000).toString(16).padStart(12, "0");
  return `${time.slice(0, 8)}-${time.slice(8)}-7${randomUUID().slice(15)}`;
}

/** The real time, as on a phone. */
export const REAL_CLOCK = { now: () => Date.now() / 1000, advanceBy: (step) => sleep(step * 1000 - (Date.now() % (step * 1000))) };

export class SimulatedClock {
  constructor(clusterFolder, operatorAddress) {
    const read = (path) => readFileSync(`${clusterFolder}/${path}`);
    this.url = `https://${operatorAddress}`;
    this.tls = {
      servername: "www.ccass.com",
      ca: read("ca/peer.pem"),
      cert: read("operators/alice.pem"),
      key: read("operators/alice.key"),
    };
  }

  /** Returns the seconds since 1970. */
  async now() {
    return readSeconds(await this.#call("GetClock", []));
  }

  /** `time` is a Hong Kong time, such as 2023-06-12T10:00. */
  advanceTo(time) {
    return this.#advance(() => Date.parse(`${time}+08:00`) / 1000);
  }

  advanceBy(seconds) {
    return this.#advance((now) => now + seconds);
  }

  /** A change of session refuses requests from before it. Such a request is made again with a new id. */
  async #advance(target, triesLeft = 5) {
    const now = await this.now();
    const [id, seconds] = [Buffer.from(requestId(now)), target(now)];
    try {
      await this.#call("AdvanceClock", [...bytesField(1, id), ...bytesField(2, [8, ...varint(seconds)])]);
    } catch (error) {
      if (error.cause !== GRPC_ABORTED || triesLeft === 1) throw error;
      await sleep(RETRY_PAUSE_MS);
      await this.#advance(target, triesLeft - 1);
    }
  }

  #call(method, message) {
    const session = connect(this.url, this.tls);
    return new Promise((resolve, reject) => {
      const headers = {
        ":method": "POST",
        ":path": `/tidemark.operator.v1.ClockService/${method}`,
        "content-type": "application/grpc",
        te: "trailers",
      };
      const stream = session.request(headers, { signal: AbortSignal.timeout(DEADLINE_MS) });
      const chunks = [];
      const metadata = {};
      session.on("error", reject);
      stream.on("error", reject);
      stream.on("response", (received) => Object.assign(metadata, received));
      stream.on("trailers", (received) => Object.assign(metadata, received));
      stream.on("data", (chunk) => chunks.push(chunk));
      stream.on("close", () => {
        const cause = metadata["grpc-status"];
        if (cause === "0") resolve(Buffer.concat(chunks).subarray(5));
        else reject(new Error(`${method} failed: ${decodeURIComponent(metadata["grpc-message"])}`, { cause }));
      });
      stream.end(Buffer.from([0, 0, 0, 0, message.length, ...message]));
    }).finally(() => session.destroy());
  }
}
