// Starts Gitea with tidemark as an authentication source. Gitea sends no PKCE challenge and no nonce.

import { copyFileSync, writeFileSync } from "node:fs";
import { HOST, PORTAL } from "../support/deployment.js";
import { run, Server } from "../support/process.js";
import { locate } from "../support/proxies.js";
import { Client } from "./client.js";
import { UNPRIVILEGED } from "./site.js";

const configuration = ({ folder, origin, port }) => `WORK_PATH = ${folder}
[server]
PROTOCOL = https
CERT_FILE = ${folder}/tls.pem
KEY_FILE = ${folder}/tls.key
HTTP_ADDR = ${HOST}
HTTP_PORT = ${port}
ROOT_URL = ${origin}/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
[security]
INSTALL_LOCK = true
[oauth2_client]
ENABLE_AUTO_REGISTRATION = true
USERNAME = preferred_username
OPENID_CONNECT_SCOPES = profile email
[picture]
DISABLE_GRAVATAR = true
ENABLE_FEDERATED_AVATAR = false
[cron.update_checker]
ENABLED = false
`;

class GiteaClient extends Client {
  /** Gitea shows the user name, which is the user id. */
  async subject(tab) {
    return (await tab.page.locator("#navbar .user-menu .header strong").allTextContents()).join();
  }

  /** Needs scripts. */
  async startLogout(tab) {
    await tab.page.locator("#navbar .dropdown:has(.user-menu)").click();
    await tab.click('[data-url="/user/logout"]');
  }
}

export async function startGitea(site) {
  const place = site.allocate("gitea");
  const { folder, origin } = place;
  const settings = await site.register([
    ...["gitea", "--label", "Gitea", "--issuer", PORTAL, "--url", `${origin}/`, "--waive-pkce", "--reason", "test"],
    ...["--redirect-uri", `${origin}/user/oauth2/tidemark/callback`],
  ]);
  // Copies, because the originals may be out of an unprivileged user's reach.
  const copies = { gitea: locate("gitea"), "tls.pem": site.files.certificate, "tls.key": site.files.key };
  for (const [name, original] of Object.entries(copies)) copyFileSync(original, `${folder}/${name}`);
  writeFileSync(`${folder}/app.ini`, configuration(place));
  if (UNPRIVILEGED.uid) await run("chown", ["-R", `${UNPRIVILEGED.uid}`, folder]);

  const [program, config] = [`${folder}/gitea`, ["--config", `${folder}/app.ini`]];
  const options = { ...UNPRIVILEGED, cwd: folder, env: { ...site.environment, HOME: folder, USER: "git" } };
  const source = [
    ...["admin", "auth", "add-oauth", "--name", "tidemark", "--provider", "openidConnect"],
    ...["--key", settings.client_id, "--secret", settings.client_secret, "--auto-discover-url", settings.discovery_url],
  ];
  for (const command of [["migrate"], source]) await run(program, [...config, ...command], options);
  site.deployment.servers.gitea = await Server.start(program, [...config, "web"], place.log, () => site.isListening(place.port), options);
  return new GiteaClient(site, origin, "/user/oauth2/tidemark");
}
