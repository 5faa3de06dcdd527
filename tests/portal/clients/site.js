// The surroundings of the OpenID Connect clients: their addresses, their registration, and their way to the portal.

import { once } from "node:events";
import { chmodSync, chownSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { request } from "node:https";
import { connect } from "node:net";
import { buffer } from "node:stream/consumers";
import { CLIENT_DOMAIN, HOST, PORTAL } from "../support/deployment.js";
import { DEADLINE_MS, until } from "../support/process.js";

const FIRST_PORT = 12630;
const PORTAL_URL = new URL(PORTAL);
/** Apache and Gitea refuse to serve as root. */
export const UNPRIVILEGED = process.getuid() === 0 ? { uid: 65534, gid: 65534 } : {};

export class Site {
  #nextPort = FIRST_PORT;
  #listeners = [];

  constructor(deployment) {
    this.deployment = deployment;
    const { folder } = deployment;
    this.files = { ca: `${folder}/web-ca.pem`, certificate: `${folder}/login.pem`, key: `${folder}/login.key` };
  }

  /** No resolver knows the portal's name, so clients get an HTTP proxy. It connects to nothing else. */
  async start() {
    const proxy = createServer((_, response) => response.writeHead(403).end());
    proxy.on("connect", ({ url }, client) => {
      client.on("error", () => client.destroy());
      if (url !== PORTAL_URL.host) return client.end("HTTP/1.1 403 Forbidden\r\n\r\n");
      if (this.isPortalCutOff) return client.end("HTTP/1.1 502 Bad Gateway\r\n\r\n");
      const portal = connect(PORTAL_URL.port, HOST, () => client.write("HTTP/1.1 200 OK\r\n\r\n"));
      portal.on("error", () => client.destroy());
      client.on("close", () => portal.destroy());
      client.pipe(portal).pipe(client);
    });
    this.proxyPort = await this.listen(proxy);
    const { ca } = this.files;
    this.environment = { PATH: process.env.PATH, https_proxy: `http://${HOST}:${this.proxyPort}`, SSL_CERT_FILE: ca, REQUESTS_CA_BUNDLE: ca };
    for (const folder of [process.env.PORTAL_FOLDER, this.deployment.folder]) chmodSync(folder, 0o711);
  }

  /** Starts a server of this process, and returns its port. */
  async listen(server, port = 0) {
    this.#listeners.push(server);
    await once(server.listen(port, HOST), "listening");
    return server.address().port;
  }

  isListening(port) {
    const socket = connect(port, HOST);
    return once(socket, "connect").then(() => Boolean(socket.end()), () => false);
  }

  stop() {
    for (const server of this.#listeners) server.close().closeAllConnections?.();
  }

  /** Returns a new client's addresses and folder. Browsers use `origin`, and nodes `direct`. */
  allocate(name) {
    const [port, folder] = [this.#nextPort++, `${this.deployment.folder}/${name}`];
    mkdirSync(folder);
    if (UNPRIVILEGED.uid) chownSync(folder, UNPRIVILEGED.uid, UNPRIVILEGED.gid);
    return { port, folder, log: `${folder}.log`, origin: `https://${name}.${CLIENT_DOMAIN}:${port}`, direct: `https://${HOST}:${port}` };
  }

  /** Runs `tidemark application register` as both operators, and returns the settings that it prints. */
  async register(args) {
    const { stdout } = await this.deployment.bothOperators(["application", "register", ...args, "--output", "json"]);
    await until("the first signing key", async () => (await this.keys()).length > 0);
    return JSON.parse(stdout);
  }

  /** `role` is APPLICATION/ROLE. */
  grantRole(person, role) {
    const file = `${this.deployment.folder}/roles.csv`;
    writeFileSync(file, `user_id,role\n${person.id},${role}\n`);
    return this.deployment.bothOperators(["account", "import-roles", file]);
  }

  /** Like the global `fetch`, for the portal's URLs. */
  fetch = async (url, { method, headers, body } = {}) => {
    const { origin, host, hostname, port, pathname, search } = new URL(url);
    if (origin !== PORTAL) throw new Error(`${url} is not at the portal`);
    const target = { host: HOST, port, path: pathname + search, servername: hostname, ca: readFileSync(this.files.ca), agent: false };
    const sent = request({ ...target, method, headers: { ...headers, host }, signal: AbortSignal.timeout(DEADLINE_MS) });
    const [response] = await once(sent.end(body?.toString()), "response");
    return new Response(await buffer(response), { status: response.statusCode, headers: response.headers });
  };

  async keys() {
    const response = await this.fetch(`${PORTAL}/oauth2/keys`);
    return response.ok ? (await response.json()).keys : [];
  }

  /** Returns the HTTP status of each request to the token endpoint so far. */
  tokenStatuses() {
    const log = readFileSync(`${this.deployment.folder}/access.log`, "utf8");
    return [...log.matchAll(/"POST \/oauth2\/token" (\d+)/g)].map((line) => Number(line[1]));
  }

  /** Runs `action`, and returns the status of the first token request that it causes. */
  async tokenStatusAfter(action) {
    const earlier = this.tokenStatuses().length;
    await action();
    return until("a request to the token endpoint", () => this.tokenStatuses()[earlier]);
  }
}
