// A real Keycloak. People enrol through its own pages before their realm is exported, or log in after an import.

import assert from "node:assert/strict";
import { createHash, randomUUID } from "node:crypto";
import { cpSync } from "node:fs";
import { REAL_CLOCK } from "../support/clock.js";
import { Authenticator } from "../support/codes.js";
import { run, Server, until } from "../support/process.js";

const SLOW_MS = 300_000;
const REALM = "firm";

const role = (name, composites) => ({ name, ...(composites && { composite: true, composites }) });
const group = (name, clientRoles, ...subGroups) => ({ name, clientRoles, subGroups });

/** Roles and groups that invite a wrong reading: shared names, slashes, nested and cyclic composites, and defaults. */
const ACCESS = {
  roles: {
    realm: [
      role("admin"),
      role("auditor", { realm: ["senior"], client: { books: ["viewer"] } }),
      role("senior", { realm: ["auditor"], client: { books: ["closer"] } }),
    ],
    client: {
      payments: [role("dealer")],
      books: [
        ...["admin", "approver", "viewer", "Viewer", "orders:read", "newcomer", "staff"].map((name) => role(name)),
        role("closer", { client: { books: ["orders:read"] } }),
      ],
    },
  },
  groups: [
    group("desk", { payments: ["dealer"] }, group("rates", {})),
    group("a/b", { books: ["approver"] }, group("c", {})),
    group("a", { books: ["Viewer"] }, group("b", { books: ["viewer"] })),
    group("x/y", { books: ["closer"] }),
    group("x", { books: ["admin"] }),
    group("newcomers", { books: ["newcomer"] }),
  ],
  defaultGroups: ["/newcomers"],
};

/** People who never log in. Each joins the groups with these names, from the top down. */
export const ODD_PEOPLE = [
  { username: "realm.admin", realmRoles: ["admin"] },
  { username: "client.admin", clientRoles: { books: ["admin"] } },
  { username: "+85291234567", realmRoles: ["auditor"], email: "phone@firm.example" },
  { username: "_svc", email: "root@localhost", attributes: { department: ["IT"] }, joins: ["x/y"] },
  { username: "straße", joins: ["a/b", "c"] },
  { username: "strasse", joins: ["a"] },
  { username: "two.paths", joins: ["a", "b"] },
];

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

  /** Starts a copy of the installation, without a realm. */
  async startEmpty() {
    const { folder, env } = this;
    cpSync(`${process.env.PORTAL_KEYCLOAK}/server`, `${folder}/keycloak`, { recursive: true });
    await run(this.program, ["build", "--db=dev-file"], { env, timeout: SLOW_MS });
    const args = [
      ...["start", "--optimized", `--hostname=${this.origin}`, `--http-host=${this.host}`, `--https-port=${this.port}`],
      ...["--http-enabled=true", `--http-port=${this.port + 1}`],
      ...[`--https-certificate-file=${folder}/login.pem`, `--https-certificate-key-file=${folder}/login.key`],
    ];
    const isReady = (output) => output.includes("Listening on") && output.includes("Created temporary admin");
    // Killing the start script would leave Java running.
    const options = { env, deadlineMs: SLOW_MS, stopSignal: "SIGTERM" };
    this.server = await Server.start(this.program, args, `${folder}/keycloak.log`, isReady, options);
  }

  /** Starts with a realm in which everybody inherits `payments/dealer` from a parent group. */
  async start(people) {
    await this.startEmpty();
    const users = people.map(({ name, email, password, enrols }) => ({
      ...{ username: name, email, emailVerified: true, firstName: "Sam", lastName: "Sample", enabled: true },
      ...{ groups: ["/desk/rates"], realmRoles: [`default-roles-${REALM}`], requiredActions: enrols },
      credentials: [{ type: "password", value: password }],
    }));
    users.push(...ODD_PEOPLE.map((one) => ({ ...one, joins: undefined, enabled: true })));
    await this.administer("POST", "", {
      ...{ realm: REALM, enabled: true, organizationsEnabled: true, users, ...ACCESS },
      clients: [{ clientId: "payments", redirectUris: [`${this.origin}/*`], serviceAccountsEnabled: true }, { clientId: "books" }],
    });
    await this.#addTraps();
  }

  /** Makes the changes that a realm's file cannot express. Only `newcomer` gets the default group. */
  async #addTraps() {
    const call = (method, path, body) => this.administer(method, `/${REALM}${path}`, body);
    const users = await call("GET", "/users");
    for (const { username, joins } of ODD_PEOPLE.filter((one) => one.joins)) {
      let found;
      for (const name of joins) found = (await call("GET", found ? `/groups/${found.id}/children` : "/groups")).find((one) => one.name === name);
      await call("PUT", `/users/${users.find((one) => one.username === username).id}/groups/${found.id}`);
    }
    const [books] = await call("GET", "/clients?clientId=books");
    await call("POST", `/roles/default-roles-${REALM}/composites`, [await call("GET", `/clients/${books.id}/roles/staff`)]);
    await call("POST", "/users", { username: "newcomer", enabled: true });
    await call("POST", "/organizations", { name: "branch", domains: [{ name: "branch.example" }] });
  }

  /** Returns each person's name and `sub`, and Keycloak's effective roles: `ROLE` for the realm's, or `CLIENT/ROLE`. */
  async effectiveRoles() {
    const get = (path) => this.administer("GET", `/${REALM}${path}`);
    const clients = (await get("/clients")).filter((one) => one.clientId in ACCESS.roles.client);
    const people = [];
    for (const { id, username } of await get("/users")) {
      const names = async (path) => (await get(`/users/${id}/role-mappings/${path}/composite`)).map((one) => one.name);
      const roles = (await names("realm")).filter((name) => ACCESS.roles.realm.some((one) => one.name === name));
      for (const client of clients) roles.push(...(await names(`clients/${client.id}`)).map((name) => `${client.clientId}/${name}`));
      people.push({ name: username, sub: id, roles: roles.sort() });
    }
    return people;
  }

  /** Calls the administrators' API, below /admin/realms. */
  async administer(method, path, body) {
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
    // A realm with an organization takes the name and the password on separate pages.
    if (!(await page.locator("#password").count())) await click("#kc-login");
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
    [{ id: person.sub }] = await this.administer("GET", `/${REALM}/users?exact=true&username=${person.name}`);
  }

  /** Pipes an encrypted realm into Keycloak's own tool, as docs/runbooks/leave.md does. */
  async importEncrypted(file, key) {
    const tool = `${this.folder}/keycloak/bin/kcadm.sh`;
    const login = ["--no-config", "--server", this.direct, "--realm", "master", "--user", "admin"];
    const env = { ...this.env, KC_CLI_PASSWORD: this.#password };
    const script = 'age --decrypt -i "$1" "$2" | "$3" create realms -f - "${@:4}"';
    await run("bash", ["-o", "pipefail", "-c", script, "-", key, file, tool, ...login], { env, timeout: SLOW_MS });
  }

  /**
   * Logs in at a confidential client, with a code if Keycloak asks for one. Returns the ID token's
   * claims, or else the text of the page that stopped the person.
   */
  async logIn(page, realm, client, { name, password, app }) {
    const endpoints = `/realms/${realm}/protocol/openid-connect`;
    const verifier = randomUUID() + randomUUID();
    const pkce = { code_challenge: createHash("sha256").update(verifier).digest("base64url"), code_challenge_method: "S256" };
    const request = { client_id: client.id, redirect_uri: client.redirectUri };
    const submit = () => Promise.all([page.waitForNavigation(), page.click("#kc-login")]);
    await page.context().clearCookies();
    await page.goto(`${this.origin}${endpoints}/auth?${new URLSearchParams({ ...request, ...pkce, response_type: "code", scope: "openid" })}`);
    if (await page.locator("#username").count()) {
      await page.fill("#username", name);
      await page.fill("#password", password);
      await submit();
    }
    if (app && (await page.locator("#otp").count())) {
      await page.fill("#otp", await app.nextCode());
      await submit();
    }
    const code = new URL(page.url()).searchParams.get("code");
    if (!code) return { refusal: await page.innerText("body") };
    const body = new URLSearchParams({ ...request, client_secret: client.secret, grant_type: "authorization_code", code, code_verifier: verifier });
    const tokens = await (await fetch(`${this.direct}${endpoints}/token`, { method: "POST", body })).json();
    assert.ok(tokens.id_token, JSON.stringify(tokens));
    return JSON.parse(Buffer.from(tokens.id_token.split(".")[1], "base64url"));
  }

  disable(person) {
    return this.administer("PUT", `/${REALM}/users/${person.sub}`, { enabled: false });
  }

  /** Stops the server, and returns the folder of the export. */
  async export() {
    await this.server.kill();
    const folder = `${this.folder}/export`;
    const args = ["export", "--optimized", "--realm", REALM, "--dir", folder, "--users-per-file", "5"];
    await run(this.program, args, { env: this.env, timeout: SLOW_MS });
    return folder;
  }
}
