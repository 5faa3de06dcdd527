// Starts everything that a browser talks to: a node in each centre, the portal, and a proxy with
// deploy/portal's configuration in front of a small application.

import { randomBytes } from "node:crypto";
import { appendFileSync, mkdtempSync, writeFileSync } from "node:fs";
import { setTimeout as pause } from "node:timers/promises";
import { startApplication } from "./application.js";
import { issueWebCertificate } from "./certificates.js";
import { REAL_CLOCK, SimulatedClock } from "./clock.js";
import { Mailbox } from "./codes.js";
import { accountsCsv } from "./people.js";
import { run, Server, until } from "./process.js";
import { adapt, PROXIES } from "./proxies.js";

const { TIDEMARK_BIN, PORTAL_REPOSITORY, PORTAL_FOLDER } = process.env;

/** A loopback address for this process alone, so that the ports below are free. */
export const HOST = `127.79.${Math.floor(process.pid / 250) % 250}.${(process.pid % 250) + 1}`;
const PORTS = { portal: 12600, login: 12601, application: 12602, status: 12603, check: 12604, witness: 12605, east: 12610, west: 12620 };
const OPERATOR_PORT_OFFSET = 2;
const CARD_PORT_OFFSET = 8;
const DONE_WITH_WARNING = 6;
const NODES = { east: 1, west: 2 };

/** The card listeners are on another site than the portal, which is the harder case for cookies. */
export const HOST_NAMES = ["login.example.com", "card.example.net"];
/** Each OpenID Connect client has a host name in this domain, so it too is on another site. */
export const CLIENT_DOMAIN = "example.org";
export const PORTAL = `https://${HOST_NAMES[0]}:${PORTS.login}`;
export const APPLICATION = `https://${HOST_NAMES[0]}:${PORTS.application}`;
export const PORTAL_DIRECT = `http://${HOST}:${PORTS.portal}`;
export const STATUS = `https://${HOST_NAMES[0]}:${PORTS.status}`;
const cardListener = (centre) => `https://${HOST_NAMES[1]}:${PORTS[centre] + CARD_PORT_OFFSET}`;
export const CARD_LISTENERS = { east: cardListener("east"), west: cardListener("west") };
/** A page on an origin that the portal's configuration does not name. */
export const ELSEWHERE = `${CARD_LISTENERS.east}/card.css`;

/** The portal caches the service hours for a second, and reads the clock four times a second. */
const PORTAL_LAG_MS = 1500;

export class Deployment {
  folder = mkdtempSync(`${PORTAL_FOLDER}/deployment-`);
  cluster = `${this.folder}/cluster`;
  mailbox = new Mailbox(Object.values(NODES).map((node) => `${this.cluster}/nodes/${node}/data/outbox`));
  servers = {};
  /** Ends the commands that still run when the deployment stops. */
  stopped = new AbortController();
  url = PORTAL;
  /** The servers that ask a browser for its certificate. */
  certificateOrigins = [...Object.values(CARD_LISTENERS), STATUS];

  /** `time` is the simulated Hong Kong time, such as 2023-06-12T10:00. Without it, the service is always open, on the real clock. */
  async start(time) {
    const demo = `${PORTAL_REPOSITORY}/deploy/demo`;
    const simulated = ["--simulated-clock", time, "--timetable", `${demo}/timetable.toml`, "--holidays", `${demo}/holidays.txt`];
    this.isSimulated = Boolean(time);
    await issueWebCertificate(this.folder, [...HOST_NAMES, `*.${CLIENT_DOMAIN}`, HOST]);
    await run(TIDEMARK_BIN, [
      ...["init", "--dir", this.cluster, "--nodes", "1", "--host", HOST, "--port", `${PORTS.east}`],
      ...(time ? simulated : ["--always-open"]),
    ]);
    await Promise.all(Object.keys(NODES).map((centre) => this.#startNode(centre)));
    await this.retry(["status"]);
    // The secondary's node also moves the clock of an open branch.
    this.clock = time ? new SimulatedClock(this.cluster, `${HOST}:${PORTS.west + OPERATOR_PORT_OFFSET}`) : REAL_CLOCK;

    writeFileSync(`${this.folder}/accounts.csv`, accountsCsv(`${demo}/accounts.csv`));
    const files = [`${this.folder}/accounts.csv`, "--participants", `${demo}/participants.csv`];
    await this.bothOperators(["account", "import", ...files]);

    writeFileSync(`${this.folder}/portal.key`, `${randomBytes(32).toString("hex")}\n`, { mode: 0o600 });
    this.application = await startApplication(HOST, ELSEWHERE);
    await Promise.all([this.startPortal(), this.useProxy("nginx")]);
  }

  async stop() {
    this.stopped.abort();
    this.application?.close();
    await Promise.all(Object.values(this.servers).map((server) => server.kill()));
  }

  /** Runs an operator's command. */
  tidemark(args, codes = [0]) {
    return run(TIDEMARK_BIN, [...args, "--profile", `${this.cluster}/profile.toml`], { codes });
  }

  async bothOperators(args, codes) {
    await this.tidemark([...args, "--as", "alice"], codes);
    return this.tidemark([...args, "--as", "bob"], codes);
  }

  /** Repeats a command that changes nothing until it exits with one of `codes`. */
  async retry(args, codes) {
    let failure;
    const attempt = () => this.tidemark(args, codes).catch((error) => void (failure = error));
    return until(`tidemark ${args.join(" ")}`, attempt).catch((timeout) => Promise.reject(failure ?? timeout));
  }

  async switchOver(centre) {
    const command = ["centre", "switchover", "--to", centre, "--reason", "test"];
    await this.retry([...command, "--dry-run"]);
    await this.tidemark([...command, "--confirm", centre]);
  }

  /** Follows "Add a witness" in docs/runbooks/witness.md, in automatic mode. */
  async addWitness() {
    const [folder, address] = [`${this.folder}/witness`, ["--address", `${HOST}:${PORTS.witness}`]];
    const { key } = JSON.parse((await this.tidemark(["witness", "init", "--dir", folder, ...address, "--output", "json"])).stdout);
    const serve = ["witness", "serve", "--config", `${folder}/witness.toml`];
    this.servers.witness = await Server.start(TIDEMARK_BIN, serve, `${folder}.log`, (output) => output.includes("serving"));
    await this.bothOperators(["witness", "add", ...address, "--key", key, "--mode", "automatic", "--reason", "test"]);
  }

  /** Kills the primary once the secondary could take over, and waits until it has. No operator takes part. */
  async losePrimary() {
    const westReports = async (pattern) => {
      const status = await this.tidemark(["status", "--nodes", "--node", `${NODES.west}`], [0, DONE_WITH_WARNING]).catch(() => ({ stdout: "" }));
      return pattern.test(status.stdout);
    };
    await until("readiness for a takeover", () => westReports(/automatic promotion is on/));
    await this.servers.east.kill();
    await until("west to take over", () => westReports(/^west +primary +yes/m));
  }

  /** Jumps to a Hong Kong time, and lets the portal notice. */
  async jumpTo(time) {
    await this.clock.advanceTo(time);
    await pause(PORTAL_LAG_MS);
  }

  /** Registers a script as a caller, and returns the path of its profile. */
  async registerScript(name) {
    await run(TIDEMARK_BIN, ["certificate", "issue", `script/${name}`, "--dir", this.cluster]);
    await this.bothOperators(["caller", "register", `${this.cluster}/scripts/${name}.pem`, "--reason", "test"]);
    return `${this.cluster}/scripts/${name}.profile.toml`;
  }

  /** Follows "Status page" in docs/login/portal.md. */
  async addStatusPage() {
    await this.registerScript("status");
    await this.servers.portal.kill();
    await this.startPortal(`
[status]
listen = "${HOST}:${PORTS.status}"
cert = "login.pem"
key = "login.key"
operator_ca = "cluster/ca/operator.pem"
profile = "cluster/scripts/status.profile.toml"
`);
  }

  /** `changes` are replacements in the shipped portal.toml. */
  async startPortal(moreSettings = "", changes = []) {
    const config = `${this.folder}/portal.toml`;
    const text = adapt("portal/portal.toml", [
      ["127.0.0.1:8400", `${HOST}:${PORTS.portal}`],
      ['"https://login.example.com"', `"${PORTAL}"`],
      ["https://login.example.com:8443", APPLICATION],
      ['"profile.toml"', '"cluster/profile.toml"'],
      ...changes,
    ]);
    writeFileSync(config, text + moreSettings);
    const args = ["portal", "--config", config, ...(this.isSimulated ? ["--follow-clock", `${this.cluster}/profile.toml`] : [])];
    const isReady = (output) => output.includes("listening on");
    this.servers.portal = await Server.start(TIDEMARK_BIN, args, `${this.folder}/portal.log`, isReady);
  }

  async #startNode(centre) {
    const config = `${this.cluster}/nodes/${NODES[centre]}/node.toml`;
    appendFileSync(
      config,
      `
[card_login]
listen = "${HOST}:${PORTS[centre] + CARD_PORT_OFFSET}"
url = "${CARD_LISTENERS[centre]}"
certificate = "${this.folder}/login.pem"
private_key = "${this.folder}/login.key"
return_urls = { web-1 = "${PORTAL}/card/return" }

[backchannel_logout]
anchors = "${this.folder}/web-ca.pem"
`,
    );
    const isReady = (output) => output.includes(`${HOST}:${PORTS[centre]}`);
    const log = `${this.folder}/${centre}.log`;
    this.servers[centre] = await Server.start(TIDEMARK_BIN, ["serve", "--config", config], log, isReady);
  }

  /** Replaces the running proxy. `outagePage` is the origin of a web server for Traefik's outage page. */
  async useProxy(name, outagePage) {
    await this.servers.proxy?.kill();
    const ports = { ...PORTS, backEnd: this.application.address().port };
    this.servers.proxy = await PROXIES[name]({ folder: this.folder, host: HOST, ports, outagePage });
  }
}
