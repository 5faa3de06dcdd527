// A planned drill on the real clock, run by `tidemark drill start` as in docs/runbooks/drill.md.

import { readFileSync, writeFileSync } from "node:fs";
import { run, until } from "./process.js";

const { TIDEMARK_BIN } = process.env;
const SESSION = "drill";
const MINUTES = 10;
const HONG_KONG_OFFSET_MINUTES = 8 * 60;

/** Returns the date and the time in Hong Kong, some minutes from now. */
function localTime(minutes) {
  const text = new Date(Date.now() + (HONG_KONG_OFFSET_MINUTES + minutes) * 60_000).toISOString();
  return [text.slice(0, 10), text.slice(11, 16)];
}

export class Drill {
  constructor(deployment) {
    this.deployment = deployment;
    this.folder = `${deployment.folder}/drill`;
  }

  /** Schedules the drill for now, starts its runner, and waits until the secondary serves it. */
  async open() {
    const { deployment } = this;
    const profile = await deployment.registerScript("runner");
    const [[day, opens], [lastDay, closes]] = [localTime(0), localTime(MINUTES)];
    const session = `id = "${SESSION}"\ncentre = "west"\npurpose = "drill"\nopens = "${opens}"\ncloses = "${closes}"\novernight = ${day !== lastDay}`;
    writeFileSync(`${this.folder}.toml`, `always_open = true\n[[day]]\ndate = ${day}\n[[day.session]]\n${session}\n`);
    await deployment.tidemark(["calendar", "set", `${this.folder}.toml`, "--reason", "test"]);
    const period = ["--from", `${day} ${opens}`, "--until", localTime(2 * MINUTES).join(" ")];
    await deployment.bothOperators(["script", "grant", "runner", SESSION, "--act", "open", "--act", "rollover", ...period, "--reason", "test"]);

    const command = ["drill", "start", SESSION, "--dir", this.folder, "--poll", "500ms", "--profile", profile];
    this.runner = run(TIDEMARK_BIN, command, { timeout: MINUTES * 60_000, signal: deployment.stopped.signal });
    await Promise.race([this.runner, this.#isServedBy("west")]);
  }

  /** An operator closes the session early. */
  close() {
    return this.deployment.tidemark(["session", "close", SESSION, "--confirm", SESSION]);
  }

  /** Waits for the rollover and the evidence. Verifies the bundle offline, and returns the result as JSON and as text. */
  async finish() {
    await this.runner;
    await this.#isServedBy("east");
    const { key } = JSON.parse(readFileSync(`${this.folder}/evidence/report.json`, "utf8"));
    const verify = async (...flags) => (await run(TIDEMARK_BIN, ["drill", "verify", `${this.folder}/evidence/evidence.tmk`, "--key", key, ...flags])).stdout;
    return { report: JSON.parse(await verify("--output", "json")), text: await verify() };
  }

  #isServedBy(centre) {
    const status = () => this.deployment.tidemark(["status", "--nodes"]).catch(() => ({ stdout: "" }));
    return until(`${centre} to serve`, async () => new RegExp(`^${centre} +\\w+ +yes`, "m").test((await status()).stdout));
  }
}
