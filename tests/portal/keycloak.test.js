// People enrol in a real Keycloak, and log in to tidemark with the same credentials, as in docs/runbooks/keycloak.md.

import assert from "node:assert/strict";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { after, describe, test } from "node:test";
import { Keycloak, ODD_PEOPLE } from "./clients/keycloak.js";
import { startOpenidClient } from "./clients/libraries.js";
import { clientSuite, needs } from "./clients/suite.js";
import { HOST, HOST_NAMES, PORTAL } from "./support/deployment.js";
import { Devices } from "./support/passkeys.js";
import { until } from "./support/process.js";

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
