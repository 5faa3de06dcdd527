// People enrol in a real Keycloak, and log in to tidemark with the same credentials, as in docs/runbooks/keycloak.md.
// Then other people go the opposite way, as in docs/runbooks/leave.md.

import assert from "node:assert/strict";
import { argon2Sync, createHash, pbkdf2Sync } from "node:crypto";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { after, describe, test } from "node:test";
import { Keycloak, ODD_PEOPLE } from "./clients/keycloak.js";
import { startOpenidClient } from "./clients/libraries.js";
import { clientSuite, needs } from "./clients/suite.js";
import { REAL_CLOCK } from "./support/clock.js";
import { Authenticator } from "./support/codes.js";
import { HOST, HOST_NAMES, PORTAL } from "./support/deployment.js";
import { Devices } from "./support/passkeys.js";
import { chan, wong } from "./support/people.js";
import { run, until } from "./support/process.js";

const RP_ID = HOST_NAMES[0];
const LOGIN = "/login?option=ccms-otp-reports";
const PASSKEY = "#passkey-button";
const PRE_CHECK = 3;

/** `id` is the text that they type at the portal, which ignores case. */
const person = (name, ...enrols) => ({ id: name.toUpperCase(), name, email: `${name.split("@")[0]}@firm.example`, password: "tide pools at seven", base: "", enrols });
const ann = person("ann.lee@firm.example", "CONFIGURE_TOTP", "webauthn-register-passwordless");
const lou = person("lou", "CONFIGURE_TOTP");
const sam = person("sam@firm.example", "webauthn-register");
const pat = person("pat@firm.example");

/** The operators' answers to the realm's ambiguities, by Keycloak's name of each role. */
const RENAMED = { admin: "books/realm-admin", "books/orders:read": "books/orders.read" };
const EXCLUDED = "two.paths";
const converted = (role) => RENAMED[role] ?? (role.includes("/") ? role : `books/${role}`);

describe("Keycloak", needs("keycloak"), () => {
  clientSuite("a realm moves in", ({ deployment, site, visit }) => {
    const keycloak = new Keycloak({ folder: deployment.folder, host: HOST, name: RP_ID, port: 12590 });
    const visitors = new Map();
    let folder, effective, report, payments;
    after(() => keycloak.server?.kill());

    async function logInBothWays() {
      const visitor = visitors.get(ann);
      const { tab } = visitor;
      await tab.context.clearCookies();
      await until("the portal to offer passkeys", async () => (await tab.goto(LOGIN), tab.has(PASSKEY)));
      await until("the client's login page", () => payments.needsLogin(visitor));
      await tab.click('.menu a:has-text("Two-factor login")');
      await tab.click(PASSKEY);
      assert.equal(await payments.isShown(tab), ann.sub);
      await tab.context.clearCookies();
      assert.equal(await payments.logIn(visitor), ann.sub);
      await visitors.get(lou).otpIsRejected();
    }

    test("people enrol in Keycloak, one is disabled, and the realm is exported", async () => {
      await keycloak.start([ann, lou, pat, sam]);
      for (const one of [ann, lou, pat, sam]) {
        const visitor = await visit(one, { scripts: true });
        visitor.devices = await Devices.attach(visitor.tab);
        await visitor.devices.use("laptop");
        await keycloak.enrol(visitor.tab.page, one);
        visitors.set(one, visitor);
      }
      await keycloak.disable(lou);
      effective = await keycloak.effectiveRoles();
      folder = await keycloak.export();
    });

    test("two operators import it, after a dry run that names who must set up again", async () => {
      const policy = `${deployment.folder}/policy.toml`;
      writeFileSync(policy, `${(await deployment.tidemark(["policy", "show"])).stdout}\n[passkeys]\nrp_id = "${RP_ID}"\norigins = ["${PORTAL}"]\n`);
      await deployment.bothOperators(["policy", "set", policy, "--reason", "test"]);
      payments = await startOpenidClient(site, "payments", ["--role", "dealer", "--require-role"]);
      const roles = new Set(effective.flatMap((one) => one.roles).map(converted).filter((role) => role.startsWith("books/")));
      const declared = [...roles].flatMap((role) => ["--role", role.split("/")[1]]);
      await site.register(["books", "--issuer", PORTAL, "--redirect-uri", "https://books.example/callback", "--reason", "test", ...declared]);

      const command = ["account", "import", folder, "--participant", "C00001", "--passkey-rp-id", RP_ID, "--realm-roles", "books"];
      const refusal = await deployment.tidemark([...command, "--dry-run"], [PRE_CHECK]);
      assert.match(refusal.stderr, /the realm role admin \(held by realm.admin\) would become books\/admin/);
      assert.match(refusal.stderr, /the group \/a\/b is the path of 2 groups \(held by two.paths\)/);
      command.push("--exclude", EXCLUDED);
      for (const [from, to] of Object.entries(RENAMED)) command.push("--map-role", `${from.includes("/") ? "client" : "realm"}:${from}=${to}`);

      const dryRun = await deployment.tidemark([...command, "--dry-run"]);
      const withoutPassword = [...ODD_PEOPLE.map((one) => one.username), "newcomer"].filter((name) => name !== EXCLUDED);
      assert.deepEqual(dryRun.stdout.match(/(?<=^set up again: )[^:]+/gm).sort(), [pat.name, ...withoutPassword].sort());
      assert.match(dryRun.stdout, /^dropped: realm: the organizations/m);
      report = JSON.parse((await deployment.tidemark([...command, "--dry-run", "--output", "json"])).stdout);
      const printed = JSON.stringify([dryRun, report, await deployment.bothOperators(command)]);
      const users = readdirSync(folder).flatMap((name) => JSON.parse(readFileSync(`${folder}/${name}`, "utf8")).users ?? []);
      const credentials = users.flatMap((user) => user.credentials);
      for (const secret of credentials.flatMap((one) => JSON.parse(one.secretData).value ?? [])) assert.ok(!printed.includes(secret.slice(0, 16)));
      assert.match((await deployment.tidemark(["account", "show", ann.name])).stdout, /credentials imported/);
    });

    test("every person has exactly their effective roles in Keycloak", async () => {
      const { accounts } = JSON.parse((await deployment.tidemark(["account", "list", "--participant", "C00001", "--output", "json"])).stdout);
      const people = effective.filter((one) => one.name !== EXCLUDED);
      assert.equal(report.accounts, people.length);
      for (const { name, roles } of people) {
        const id = report.findings.find((one) => one.kind === "renamed" && one.about === name)?.text.match(/user ID (\w+)/)[1];
        const account = accounts.find((one) => (id ? one.user_id === id : one.login_name === name));
        assert.deepEqual(account.roles.sort(), roles.map(converted).sort(), name);
      }
      assert.equal(accounts.find((one) => one.login_name === lou.name).second_login_name, lou.email);
    });

    test("name, password, app, passkey, role and sub work at the primary, unless disabled", logInBothWays);

    test("a person with only a password initiates with it", async () => {
      const visitor = visitors.get(pat);
      await visitor.setUp({ goal: "channel", channel: "email", proof: { current_password: pat.password } });
      assert.equal(await payments.logIn(visitor), pat.sub);
    });

    test("a second-factor key works, although it is not discoverable", async () => {
      const visitor = visitors.get(sam);
      const { tab, devices } = visitor;
      assert.deepEqual((await devices.passkeys()).map((one) => one.isResidentCredential), [false]);
      assert.ok(await payments.needsLogin(visitor));
      await tab.click('.menu a:has-text("Two-factor login")');
      await tab.submit({ user_id: sam.id, password: sam.password });
      await tab.click("#imported-key");
      assert.equal(await payments.isShown(tab), sam.sub);
    });

    test("they work at the other centre too", async () => {
      await deployment.switchOver("west");
      await logInBothWays();
    });

    test("the login name resets a forgotten password", async () => {
      const visitor = await visit(ann);
      const { tab } = visitor;
      await tab.goto("/forgot");
      await tab.submit({ activation_code: await visitor.requestActivation(true), code: await ann.app.nextCode() });
      ann.password = "kites above the quiet harbour";
      await tab.submit({ new_password: ann.password, repeat_password: ann.password });
      assert.equal(await payments.logIn(visitor), ann.sub);
      await tab.goto("/account?lang=zh-Hant");
    });
  });
});

const SEED = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";
const PASSWORD = "tide pools at seven";
const SALT = Buffer.from("sixteen  bytes !");
const base64 = (bytes) => bytes.toString("base64").replaceAll("=", "");
const pbkdf2 = (digest, length) => `$pbkdf2-${digest}$i=1000$${base64(SALT)}$${base64(pbkdf2Sync(PASSWORD, SALT, 1000, length, digest))}`;
const ARGON2I = argon2Sync("argon2i", { message: PASSWORD, nonce: SALT, memory: 4096, passes: 3, parallelism: 2, tagLength: 24 });

/** People whose imported hashes no login has replaced, by login name. */
const HASHES = {
  "Argon.Two": `$argon2i$v=19$m=4096,t=3,p=2$${base64(SALT)}$${base64(ARGON2I)}`,
  "sha.one": pbkdf2("sha1", 20),
  "sha.two": pbkdf2("sha256", 32),
  "sha.five": pbkdf2("sha512", 64),
  "salted.sha": `{SSHA}${Buffer.concat([createHash("sha1").update(PASSWORD).update(SALT).digest(), SALT]).toString("base64")}`,
  suspended: pbkdf2("sha256", 32),
  stolen: pbkdf2("sha256", 32),
};
/** Each has two apps, so Keycloak must tell them apart. It asks for the first, which is not a standard one. */
const imported = (name) => ({ name, password: PASSWORD, app: new Authenticator(`otpauth://totp/?secret=${SEED}&algorithm=SHA256&digits=8`, REAL_CLOCK) });

describe("Keycloak and age", needs("keycloak", "age"), () => {
  clientSuite("a firm moves out", ({ deployment, site, visit }) => {
    const { folder } = deployment;
    const keycloak = new Keycloak({ folder, host: HOST, name: RP_ID, port: 12590 });
    const books = { id: "books", redirectUri: `${keycloak.origin}/realms/master` };
    const FIRM = "C00001";
    const administer = (method, path, body) => keycloak.administer(method, `/${FIRM}${path}`, body);
    const logIn = (one) => keycloak.logIn(page, FIRM, books, { name: one.id, ...one });
    let page, accounts, report;
    const subOf = (name) => accounts.find((one) => [one.user_id, one.login_name].includes(name)).sub;
    after(() => keycloak.server?.kill());

    test("people log in to tidemark, whose list has the sub that applications see", async () => {
      const payments = await startOpenidClient(site, "payments", ["--role", "dealer"]);
      await site.register(["books", "--issuer", PORTAL, "--redirect-uri", books.redirectUri, "--reason", "test", "--role", "viewer", "--role", "closer"]);
      const rows = Object.entries(HASHES).map(([name, hash], at) => `${FIRM},M${at},user,${name},${name},books/viewer,"${hash}",sha256:8:${SEED};${[...SEED].reverse().join("")}`);
      writeFileSync(`${folder}/more.csv`, ["participant,id,class,name,login_name,roles,password_hash,totp_secret", ...rows].join("\n"));
      await deployment.bothOperators(["account", "import", `${folder}/more.csv`]);
      const visitor = await visit(chan);
      await visitor.setUp({ channel: "app" });
      await visitor.tab.goto("/?lang=zh-Hant");
      await visitor.tab.goto("/?lang=en");
      for (const role of ["books/viewer", "books/closer", "payments/dealer"]) await site.grantRole(chan, role);
      ({ accounts } = JSON.parse((await deployment.tidemark(["account", "list", "--participant", FIRM, "--output", "json"])).stdout));
      assert.equal(await payments.logIn(visitor), subOf(chan.id));
    });

    test("the export goes through age into Keycloak", async () => {
      await deployment.tidemark(["account", "suspend", "suspended", "--reason", "test"]);
      await deployment.tidemark(["backup", "take", "--out", `${folder}/last.backup`, "--reason", "test"]);
      await deployment.tidemark(["account", "stolen", "stolen", "--reason", "test"]);
      await deployment.tidemark(["audit", "export", `${folder}/last.audit`]);
      await run("age-keygen", ["-o", `${folder}/exit.key`]);
      const recipient = (await run("age-keygen", ["-y", `${folder}/exit.key`])).stdout;
      const { stdout } = await run(process.env.TIDEMARK_BIN, [
        ...["backup", "export", `${folder}/last.backup`, "--keys", `${deployment.cluster}/nodes/1/keys.toml`, "--audit", `${folder}/last.audit`],
        ...["--recipient", recipient, "--out", `${folder}/realms`, "--output", "json"],
      ]);
      report = JSON.parse(stdout);
      await keycloak.startEmpty();
      for (const { realm, file, people } of report.realms) {
        await keycloak.importEncrypted(`${folder}/realms/${file}`, `${folder}/exit.key`);
        assert.equal(await keycloak.administer("GET", `/${realm}/users/count`), people);
      }
      assert.equal(report.realms.length, 3);
      page = (await visit(chan, { scripts: true })).tab.page;
    });

    test("a client admits nobody until it is enabled", async () => {
      assert.match((await logIn(chan)).refusal, /Client disabled/);
      const [{ id }] = await administer("GET", "/clients?clientId=books");
      await administer("PUT", `/clients/${id}`, { enabled: true });
      books.secret = (await administer("POST", `/clients/${id}/client-secret`)).value;
    });

    test("people log in with the same password and app, and get the same sub and roles", async () => {
      const claims = await logIn(chan);
      assert.deepEqual([claims.refusal, claims.sub, claims.roles?.sort(), claims.name], [undefined, subOf(chan.id), ["closer", "viewer"], "Chan Tai Man"]);
      for (const name of ["Argon.Two", "sha.one", "sha.two", "sha.five"]) {
        const { refusal, sub, roles } = await logIn(imported(name));
        assert.deepEqual([refusal, sub, roles], [undefined, subOf(name), ["viewer"]], name);
      }
    });

    test("no password works alone, and nobody gets in who was shut out", async () => {
      assert.match((await logIn({ ...chan, app: undefined })).refusal, /One-time code/);
      assert.match((await logIn(wong)).refusal, /Invalid username or password/);
      assert.match((await logIn({ id: "C00001U5", password: "kites above tai po" })).refusal, /Invalid username or password/);
      assert.match((await logIn(imported("salted.sha"))).refusal, /Invalid username or password/);
      assert.match((await logIn(imported("suspended"))).refusal, /Account is disabled/);
      assert.equal((await administer("GET", `/users/${subOf("stolen")}`)).enabled, false);
      assert.deepEqual(await administer("GET", `/users/${subOf("stolen")}/credentials`), []);
    });

    test("neither the mailbox nor the password grant is a way in", async () => {
      await page.goto(`${keycloak.origin}/realms/${FIRM}/login-actions/reset-credentials?client_id=books`);
      assert.match(await page.innerText("body"), /Reset Credential not allowed/);
      for (const client of [{ client_id: "admin-cli" }, { client_id: books.id, client_secret: books.secret }]) {
        const { name, password, app } = imported("sha.two");
        const body = new URLSearchParams({ ...client, grant_type: "password", username: name, password, totp: await app.nextCode() });
        const response = await fetch(`${keycloak.direct}/realms/${FIRM}/protocol/openid-connect/token`, { method: "POST", body });
        assert.match((await response.json()).error, /^(invalid|unauthorized)_client$/);
      }
    });

    test("a person whose last app is deleted must add another", async () => {
      const path = `/users/${subOf("sha.five")}/credentials`;
      for (const { id, type } of await administer("GET", path)) if (type === "otp") await administer("DELETE", `${path}/${id}`);
      assert.match((await logIn({ ...imported("sha.five"), app: undefined })).refusal, /Mobile Authenticator Setup/);
    });

    test("a person who had mailed codes must add an app to their new password", async () => {
      await administer("PUT", `/users/${subOf(wong.id)}/reset-password`, { type: "password", value: PASSWORD, temporary: false });
      assert.match((await logIn({ id: wong.id, password: PASSWORD })).refusal, /Mobile Authenticator Setup/);
    });
  });
});
