// Calls tidemark's AuthService with retries, and follows the serving centre.

import { setTimeout as sleep } from "node:timers/promises";
import { Metadata, connectivityState, status } from "@grpc/grpc-js";
import type { CallOptions, ChannelInterface, requestCallback } from "@grpc/grpc-js";
import type { AuthServiceClient } from "../generated/tidemark/auth/v1/AuthService.js";
import { ErrorInfo, RetryInfo, Status } from "./protos.js";

const CALL_MS = 20_000;
const ATTEMPT_MS = 8_000;
const CONNECT_MS = 2_000;
const PAUSE_MS_MIN = 100;
const PAUSE_MS_MAX = 1_000;

// Without a reason, these codes mean a timeout or a broken connection.
const TRANSPORT_CODES = [status.UNAVAILABLE, status.DEADLINE_EXCEEDED, status.CANCELLED, status.UNKNOWN];

/** A node's rejection, or a transport failure. Only a rejection has a `reason`. */
export class CallError extends Error {
  readonly reason: string = "";
  readonly metadata: Partial<Record<string, string>> = {};
  readonly retryMs: number = 0;
  readonly transient: boolean;
  outcomeUnknown: boolean;

  constructor(
    readonly code: status,
    message: string,
    { sent, trailers }: { sent: boolean; trailers?: Metadata },
  ) {
    super(message);
    const encoded = trailers?.get("grpc-status-details-bin")[0];
    const details = Buffer.isBuffer(encoded) ? Status.deserialize(encoded).details : [];
    for (const { typeUrl, value } of details) {
      if (typeUrl.endsWith("/google.rpc.ErrorInfo")) {
        const info = ErrorInfo.deserialize(value);
        this.reason = info.reason;
        this.metadata = info.metadata;
      } else if (typeUrl.endsWith("/google.rpc.RetryInfo")) {
        const delay = RetryInfo.deserialize(value).retryDelay;
        this.retryMs = delay ? delay.seconds * 1e3 + delay.nanos / 1e6 : 0;
      }
    }
    const responseLost = this.reason
      ? this.reason === "OUTCOME_UNKNOWN"
      : sent && TRANSPORT_CODES.includes(code);
    this.transient = responseLost || code === status.UNAVAILABLE;
    // INTERNAL is not worth a retry, but the fault may have come after the commit.
    this.outcomeUnknown = responseLost || code === status.INTERNAL;
  }
}

/** The client of one node's front-end listener. */
export interface Node {
  centre: string;
  client: AuthServiceClient;
}

export interface Call<Response> {
  /** For the log. */
  label: string;
  /** Sends the request once. Build the request outside, so that every attempt has the same id. */
  send: (
    client: AuthServiceClient,
    ...rest: [Metadata, CallOptions, requestCallback<Response>]
  ) => unknown;
  token?: string;
  /** For a request with a one-time code: it is not sent again if it may have been applied. */
  atMostOnce?: boolean;
}

/** The nodes of both centres. A call starts at the node that responded last. */
export class Pool {
  private preferred = 0;

  constructor(private readonly nodes: readonly Node[]) {}

  /** Tries one node after another. Throws a `CallError`. */
  async call<Response>(call: Call<Response>): Promise<Response> {
    const deadline = Date.now() + CALL_MS;
    let untried = this.round();
    let pause = PAUSE_MS_MIN;
    let maybeApplied = false;
    for (let node = untried.shift(); node; node = untried.shift()) {
      try {
        const response = await attempt(node, call, deadline);
        console.error(`${call.label} at ${node.centre}: OK`);
        this.preferred = this.nodes.indexOf(node);
        return response;
      } catch (error) {
        if (!(error instanceof CallError)) throw error;
        console.error(`${call.label} at ${node.centre}: ${error.reason || status[error.code]}`);
        let retry = error.transient && !(call.atMostOnce && error.outcomeUnknown);
        if (error.reason === "CENTRE_NOT_SERVING") {
          const serves = (other: Node) => other.centre === error.metadata.centre;
          retry = this.nodes.some(serves);
          untried.sort((a, b) => Number(serves(b)) - Number(serves(a)));
        }
        this.preferred = (this.nodes.indexOf(node) + Number(error.transient)) % this.nodes.length;

        maybeApplied ||= error.outcomeUnknown;
        pause = Math.min(Math.max(pause, error.retryMs), PAUSE_MS_MAX);
        if (!retry || Date.now() + (untried.length > 0 ? 0 : pause) >= deadline) {
          // A rejected retry does not prove that an earlier attempt failed.
          error.outcomeUnknown = maybeApplied && error.reason !== "ALREADY_DONE";
          throw error;
        }
        if (untried.length === 0) {
          await sleep(pause);
          [untried, pause] = [this.round(), PAUSE_MS_MIN];
        }
      }
    }
    throw new Error("a pool needs at least one node");
  }

  close(): void {
    for (const node of this.nodes) node.client.close();
  }

  private round(): Node[] {
    return [...this.nodes.slice(this.preferred), ...this.nodes.slice(0, this.preferred)];
  }
}

/** Unlike `waitForReady`, fails as soon as the connection is refused. */
function connect(channel: ChannelInterface, deadline: number, done: (connected: boolean) => void): void {
  const { READY, TRANSIENT_FAILURE, SHUTDOWN } = connectivityState;
  const state = channel.getConnectivityState(true);
  if (state === READY || state === TRANSIENT_FAILURE || state === SHUTDOWN) {
    done(state === READY);
    return;
  }
  channel.watchConnectivityState(state, deadline, (timedOut) => {
    if (timedOut) done(false);
    else connect(channel, deadline, done);
  });
}

function attempt<Response>(node: Node, call: Call<Response>, deadline: number): Promise<Response> {
  const within = (ms: number) => Math.min(deadline, Date.now() + ms);
  const metadata = new Metadata();
  if (call.token) metadata.set("authorization", `Bearer ${call.token}`);
  return new Promise((resolve, reject) => {
    // gRPC reports a refused connection and a broken one alike. Connecting first tells them apart.
    connect(node.client.getChannel(), within(CONNECT_MS), (connected) => {
      if (!connected) {
        const message = `cannot connect to a node of ${node.centre}; check its address and certificates`;
        reject(new CallError(status.UNAVAILABLE, message, { sent: false }));
        return;
      }
      call.send(node.client, metadata, { deadline: within(ATTEMPT_MS) }, (error, response) => {
        if (error) reject(new CallError(error.code, error.details, { sent: true, trailers: error.metadata }));
        else resolve(response as Response);
      });
    });
  });
}
