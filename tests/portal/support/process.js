// Runs commands and servers, and waits for conditions with a deadline.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, openSync, readFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";

export const DEADLINE_MS = 60_000;
const POLL_MS = 50;

// Exiting runs the handlers that kill the servers and browsers; dying from a signal would not.
for (const signal of ["SIGHUP", "SIGINT", "SIGTERM"]) process.once(signal, () => process.exit(1));

/** Polls until `condition` returns a truthy value, and returns that value. */
export async function until(what, condition, deadlineMs = DEADLINE_MS) {
  const deadline = Date.now() + deadlineMs;
  for (;;) {
    const value = await condition();
    if (value) return value;
    if (Date.now() > deadline) throw new Error(`timed out waiting for ${what}`);
    await pause(POLL_MS);
  }
}

/** Runs a command. Fails unless its exit code is one of `codes`. */
export function run(program, args, { codes = [0], ...options } = {}) {
  return new Promise((resolve, reject) => {
    execFile(program, args, { timeout: DEADLINE_MS, ...options }, (error, stdout, stderr) => {
      const code = error ? error.code : 0;
      if (codes.includes(code)) resolve({ code, stdout, stderr });
      else reject(new Error(`${program} ${args.join(" ")} exited with ${code}\n${stdout}${stderr}`));
    });
  });
}

/** A server process whose output goes to a file. */
export class Server {
  /** Resolves once `isReady(output)` shows that this process has bound its ports. */
  static async start(program, args, log, isReady, { deadlineMs, stopSignal = "SIGKILL", ...options } = {}) {
    const server = new Server();
    server.stopSignal = stopSignal;
    const file = openSync(log, "w");
    server.child = spawn(program, args, { stdio: ["ignore", file, file], ...options });
    closeSync(file);
    const kill = () => server.child.kill(stopSignal);
    process.once("exit", kill);
    server.exited = once(server.child, "exit").then(() => process.off("exit", kill));
    await until(`${program} to start; see ${log}`, () => {
      const output = readFileSync(log, "utf8");
      if (server.child.exitCode !== null) throw new Error(`${program} did not start:\n${output}`);
      return isReady(output);
    }, deadlineMs);
    return server;
  }

  async kill() {
    this.child.kill(this.stopSignal);
    await this.exited;
  }
}
