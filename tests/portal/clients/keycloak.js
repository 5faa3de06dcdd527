// A real Keycloak, in which people enrol through its own pages before their realm is exported.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { cpSync } from "node:fs";
import { REAL_CLOCK } from "../support/clock.js";
import { Authenticator } from "../support/codes.js";
import { run, Server, until } from "../support/process.js";

const SLOW_MS = 300_000;
const REALM = "firm";

export class Keycloak {
  #password = randomUUID();

  /** `folder` has the web certificate. Browsers use `name` and `port`; the administrator uses the next port. */
  constructor({ folder, host, name, port }) {
    Object.assign(this, { folder, host, port, origin: `https://${name}:${port}`, direct: `http://${host}:${port + 1}` });
    this.program = `${folder}/keycloak/bin/kc.sh`;
    this.env = {
      PATH: process.env.PATH,
      JAVA_HOME: `${process.env.PORTAL_KEYCLOAK}/runtime/lib/jvm`,
      JAVA_OPTS_APPEND: "-XX:TieredStopAtLevel=1",
      // Keycloak would otherwise look for SSSD on the machine's D-Bus.
      DBUS_SYSTEM_BUS_ADDRESS: `unix:path=${folder}/no-bus`,
      KC_CACHE: "local",
      KC_BOOTSTRAP_ADMIN_USERNAME: "admin",
      KC_BOOTSTRAP_ADMIN_PASSWORD: this.#password,
    };
  }

  /** Starts a copy of the installation, with a realm in which everybody inherits `payments/dealer` from a parent group. */
  async start(people) {
    const { folder, env } = this;
    cpSync(`${process.env.PORTAL_KEYCLOAK}/server`, `${folder}/keycloak`, { recursive: true });
    await run(this.program, ["build", "--db=dev-file"], { env, timeout: SLOW_MS });
    const args = [
      ...["start", "--optimized", `--hostname=${this.origin}`, `--http-host=${this.host}`, `--https-port=${this.port}`],
      ...["--http-enabled=true", `--http-port=${this.port + 1}`],
      ...[`--https-certificate-file=${folder}/login.pem`, `--https-certificate-key-file=${folder}/login.key`],
    ];
    const isReady = (output) => output.includes("Listening on") && output.includes("Created temporary admin");
    this.server = await Server.start(this.program, args, `${folder}/keycloak.log`, isReady, { env, deadlineMs: SLOW_MS });
    const users = people.map(({ name, email, password, enrols }) => ({
      ...{ username: name, email, emailVerified: true, firstName: "Sam", lastName: "Sample", enabled: true },
      ...{ groups: ["/desk/rates"], realmRoles: [`default-roles-${REALM}`], requiredActions: enrols },
      credentials: [{ type: "password", value: password }],
    }));
    await this.#administer("POST", "", {
      ...{ realm: REALM, enabled: true, users },
      clients: [{ clientId: "payments", redirectUris: [`${this.origin}/*`], serviceAccountsEnabled: true }],
      roles: { client: { payments: [{ name: "dealer" }] } },
      groups: [{ name: "desk", clientRoles: { payments: ["dealer"] }, subGroups: [{ name: "rates" }] }],
    });
  }

  async #administer(method, path, body) {
    const form = new URLSearchParams({ grant_type: "password", client_id: "admin-cli", username: "admin", password: this.#password });
    const login = () => fetch(`${this.direct}/realms/master/protocol/openid-connect/token`, { method: "POST", body: form });
    const granted = await until("Keycloak to serve", () => login().then((response) => response.ok && response.json()));
    const headers = { authorization: `Bearer ${granted.access_token}`, "content-type": "application/json" };
    const response = await fetch(`${this.direct}/admin/realms${path}`, { method, headers, body: JSON.stringify(body) });
    const text = await response.text();
    assert.ok(response.ok, text);
    return text && JSON.parse(text);
  }

  /** Logs the person in and completes their enrolment. Sets their `sub` and `app`. */
  async enrol(page, person) {
    const done = `${this.origin}/realms/${REALM}`;
    const click = (selector) => Promise.all([page.waitForNavigation(), page.click(selector)]);
    page.on("dialog", (dialog) => dialog.accept("Laptop"));
    await page.goto(`${done}/protocol/openid-connect/auth?${new URLSearchParams({ client_id: "payments", response_type: "code", redirect_uri: done })}`);
    await page.fill("#username", person.name);
    await page.fill("#password", person.password);
    await click("#kc-login");
    if (person.enrols.includes("CONFIGURE_TOTP")) {
      await click("#mode-manual");
      const secret = (await page.innerText("#kc-totp-secret-key")).replace(/\s/g, "");
      person.app = new Authenticator(`otpauth://totp/?secret=${secret}`, REAL_CLOCK);
      await page.fill("#totp", await person.app.nextCode());
      await click("#saveTOTPBtn");
    }
    if (person.enrols.some((action) => action.startsWith("webauthn"))) await click("#registerWebAuthn");
    assert.ok(new URL(page.url()).searchParams.has("code"), await page.innerText("body"));
    [{ id: person.sub }] = await this.#administer("GET", `/${REALM}/users?exact=true&username=${person.name}`);
  }

  disable(person) {
    return this.#administer("PUT", `/${REALM}/users/${person.sub}`, { enabled: false });
  }

  /** Stops the server, and returns the path of the export. */
  async export() {
    this.server.child.kill("SIGTERM");
    await this.server.exited;
    const file = `${this.folder}/realm.json`;
    await run(this.program, ["export", "--optimized", "--realm", REALM, "--file", file], { env: this.env, timeout: SLOW_MS });
    return file;
  }
}
