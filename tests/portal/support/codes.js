// The two sources of one-time passwords: the nodes' mail folders and an authenticator app.

import { createHmac } from "node:crypto";
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { until } from "./process.js";

export class Mailbox {
  constructor(folders) {
    this.folders = folders;
  }

  /** Returns every code that was mailed to the address. */
  codes(address) {
    return this.folders
      .filter((folder) => existsSync(folder))
      .flatMap((folder) => readdirSync(folder).map((name) => `${folder}/${name}`))
      .filter((path) => path.endsWith(".eml"))
      .map((path) => readFileSync(path, "utf8"))
      .filter((mail) => mail.includes(`To: ${address}`))
      .flatMap((mail) => mail.match(/^Code: (\S+)/m)?.[1] ?? []);
  }

  /** Runs `action`, and returns the code that it causes to be mailed. */
  async codeAfter(address, action) {
    const earlier = this.codes(address);
    await action();
    return until(`a code for ${address}`, () => this.codes(address).find((code) => !earlier.includes(code)));
  }
}

/** RFC 6238, configured from an `otpauth:` link. */
export class Authenticator {
  #lastStep = 0;

  constructor(link, clock) {
    const settings = new URL(link).searchParams;
    const toBits = (letter) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(letter).toString(2).padStart(5, "0");
    const bits = [...settings.get("secret")].map(toBits).join("");
    this.key = Buffer.from(bits.match(/.{8}/g).map((byte) => parseInt(byte, 2)));
    this.algorithm = settings.get("algorithm") ?? "SHA1";
    this.digits = Number(settings.get("digits") ?? 6);
    this.period = Number(settings.get("period") ?? 30);
    this.clock = clock;
  }

  /** Each code works once, so this moves the clock on if the current code was used. */
  async nextCode() {
    const now = await this.clock.now();
    let step = Math.floor(now / this.period);
    if (step <= this.#lastStep) {
      await this.clock.advanceBy(this.period);
      step += 1;
    }
    this.#lastStep = step;
    const counter = Buffer.alloc(8);
    counter.writeBigUInt64BE(BigInt(step));
    const digest = createHmac(this.algorithm, this.key).update(counter).digest();
    const number = digest.readUInt32BE(digest.at(-1) % 16) % 2 ** 31;
    return String(number % 10 ** this.digits).padStart(this.digits, "0");
  }
}
