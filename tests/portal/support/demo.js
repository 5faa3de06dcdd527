// Runs `tidemark demo --serve`, in place of a deployment.

import { copyFileSync, mkdtempSync, readFileSync } from "node:fs";
import { REAL_CLOCK } from "./clock.js";
import { Mailbox } from "./codes.js";
import { Server } from "./process.js";

const { TIDEMARK_BIN, PORTAL_FOLDER } = process.env;

export class Demo {
  folder = mkdtempSync(`${PORTAL_FOLDER}/demo-`);
  data = `${this.folder}/data`;
  mailbox = new Mailbox([1, 2, 3, 4, 5, 6].map((node) => `${this.data}/nodes/${node}/data/outbox`));
  certificateOrigins = ["https://127.0.0.1:*"];
  clock = REAL_CLOCK;

  async start() {
    const log = `${this.folder}/demo.log`;
    const url = (output) => output.match(/Open (\S+)/)?.[1];
    this.server = await Server.start(TIDEMARK_BIN, ["demo", "--serve", "--port", "0", "--data-dir", this.data], log, url);
    this.url = url(readFileSync(log, "utf8"));
    // A newcomer accepts the browser's warning about the card listener instead.
    copyFileSync(`${this.data}/ca/peer.pem`, `${this.folder}/web-ca.pem`);
  }

  /** Returns the sample card that the demo wrote for this person. */
  cardOf({ id }) {
    const pem = `${this.data}/cards/${id}.pem`;
    return { pem, pemKey: pem };
  }

  stop() {
    return this.server?.kill();
  }
}
