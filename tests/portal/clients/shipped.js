// Starts Apache, oauth2-proxy and Spring with the files of deploy/oidc, and the commands in those files.

import { randomBytes } from "node:crypto";
import { readdirSync, writeFileSync } from "node:fs";
import { HOST, PORTAL } from "../support/deployment.js";
import { run, Server } from "../support/process.js";
import { adapt } from "../support/proxies.js";
import { Client } from "./client.js";
import { UNPRIVILEGED } from "./site.js";

const { PORTAL_PROGRAMS } = process.env;
const APACHE_MODULES = ["mpm_event", "authn_core", "authz_core", "authz_user", "auth_openidc", "proxy", "proxy_http", "ssl"];

/** The shipped files refresh once a minute. */
export const REFRESH_INTERVAL_MS = 62_000;

/** Registers the client with the command at the top of its file, and returns a function that adapts the file. */
async function register(site, file, name, place, flags = []) {
  const addresses = [
    ["https://login.example.com", PORTAL],
    [`https://${name}.example.com`, place.origin],
  ];
  const command = adapt(file, addresses).replaceAll("\\\n#", "").match(/tidemark application register (.*)/)[1];
  const args = command.match(/"[^"]*"|\S+/g).map((word) => word.replaceAll('"', ""));
  const toNodes = (word, index) => (args[index - 1] === "--backchannel-logout-uri" ? word.replace(place.origin, place.direct) : word);
  const settings = await site.register([...args.map(toNodes), ...flags]);
  const tls = [
    [`/etc/ssl/${name}.pem`, site.files.certificate],
    [`/etc/ssl/${name}.key`, site.files.key],
  ];
  return { secret: settings.client_secret, adapted: (more) => adapt(file, [...addresses, ...tls, ...more]) };
}

const backEnd = ({ deployment }) => ["127.0.0.1:3000", `${HOST}:${deployment.application.address().port}`];

/** A proxy in front of the small application, which shows the headers that it received. */
class ProxyClient extends Client {
  constructor(site, origin, configuration, subjectHeader) {
    super(site, origin);
    this.logoutLink = origin + configuration.match(/logout link is:\n#\n# +(\S+)/)[1];
    this.subjectHeader = subjectHeader;
  }

  async headers(tab) {
    return JSON.parse((await tab.text("pre")) || "{}").headers ?? {};
  }

  async subject(tab) {
    return (await this.headers(tab))[this.subjectHeader];
  }

  startLogout(tab) {
    return tab.goto(this.logoutLink);
  }
}

/** `flags` are added to the command that registers it. */
export async function startApache(site, flags) {
  const place = site.allocate("ledger");
  const { secret, adapted } = await register(site, "oidc/apache.conf", "ledger", place, flags);
  const shipped = adapted([
    backEnd(site),
    ["*:443", `*:${place.port}`],
    ["ServerName ledger.example.com", `ServerName ${new URL(place.origin).host}`],
    ["CLIENT_SECRET", secret],
    ["PASSPHRASE", randomBytes(32).toString("hex")],
  ]);
  const root = `${PORTAL_PROGRAMS}/apache/usr`;
  const main = [
    ...APACHE_MODULES.map((name) => `LoadModule ${name}_module ${root}/lib/apache2/modules/mod_${name}.so`),
    ...(UNPRIVILEGED.uid ? [`User #${UNPRIVILEGED.uid}`, `Group #${UNPRIVILEGED.gid}`] : []),
    ...[`Listen ${HOST}:${place.port} https`, "ServerName localhost", "PidFile apache.pid", "DefaultRuntimeDir ."],
    ...[`ErrorLog ${place.log}`, "LogLevel warn core:info ssl:info", `OIDCCABundlePath ${site.files.ca}`],
  ];
  writeFileSync(`${place.folder}/apache.conf`, `${main.join("\n")}\n${shipped}`);
  const libraries = readdirSync(`${root}/lib`).map((folder) => `${root}/lib/${folder}`);
  const env = { ...site.environment, LD_LIBRARY_PATH: libraries.join(":") };
  // -X keeps Apache in one process, which can be killed.
  const args = ["-X", "-d", place.folder, "-f", "apache.conf"];
  const isReady = () => readdirSync(place.folder).includes("apache.pid");
  site.deployment.servers.apache = await Server.start(`${root}/sbin/apache2`, args, place.log, isReady, { env });
  return new ProxyClient(site, place.origin, shipped, "x-claim-sub");
}

export async function startOauth2Proxy(site) {
  const place = site.allocate("wiki");
  const { secret, adapted } = await register(site, "oidc/oauth2-proxy.cfg", "wiki", place);
  const shipped = adapted([
    backEnd(site),
    ['":443"', `"${HOST}:${place.port}"`],
    ['"login.example.com"', `"${new URL(PORTAL).host}"`],
    ["CLIENT_SECRET", secret],
    ["COOKIE_SECRET", randomBytes(16).toString("hex")],
  ]);
  const config = `${place.folder}/oauth2-proxy.cfg`;
  writeFileSync(config, shipped);
  const isReady = () => site.isListening(place.port);
  site.deployment.servers.oauth2Proxy = await Server.start("oauth2-proxy", ["--config", config], place.log, isReady, { env: site.environment });
  return new ProxyClient(site, place.origin, shipped, "x-forwarded-user");
}

class SpringClient extends Client {
  startLogout(tab) {
    return tab.click("form button");
  }
}

export async function startSpring(site) {
  const place = site.allocate("payments");
  const { secret, adapted } = await register(site, "oidc/spring/application.yml", "payments", place);
  const shipped = adapted([
    ["0.0.0.0", HOST],
    ["port: 443", `port: ${place.port}`],
  ]);
  writeFileSync(`${place.folder}/application.yml`, shipped);
  await startJar(site, place, "spring/target/payments.jar", "Started Payments", { CLIENT_SECRET: secret });
  return new SpringClient(site, place.origin);
}

/** Runs a Spring application that reaches and trusts the portal. */
export async function startJar(site, place, jar, readyText, variables = {}) {
  const [store, password] = [`${place.folder}/trust.p12`, "public"];
  await run("keytool", ["-importcert", "-noprompt", "-file", site.files.ca, "-keystore", store, "-storepass", password]);
  const args = [
    ...[`-Djavax.net.ssl.trustStore=${store}`, `-Djavax.net.ssl.trustStorePassword=${password}`],
    ...[`-Dhttps.proxyHost=${HOST}`, `-Dhttps.proxyPort=${site.proxyPort}`, `-Djava.io.tmpdir=${place.folder}`],
    ...["-XX:TieredStopAtLevel=1", "-Xmx256m", "-jar", `${PORTAL_PROGRAMS}/${jar}`],
  ];
  const options = { cwd: place.folder, env: { ...site.environment, ...variables } };
  site.deployment.servers[jar] = await Server.start("java", args, place.log, (output) => output.includes(readyText), options);
}
