// People enrol in a real Keycloak, and log in to tidemark with the same credentials, as in docs/runbooks/keycloak.md.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { after, describe, test } from "node:test";
import { Keycloak } from "./clients/keycloak.js";
import { startOpenidClient } from "./clients/libraries.js";
import { clientSuite, needs } from "./clients/suite.js";
import { HOST, HOST_NAMES, PORTAL } from "./support/deployment.js";
import { Devices } from "./support/passkeys.js";
import { until } from "./support/process.js";

const RP_ID = HOST_NAMES[0];
const LOGIN = "/login?option=ccms-otp-reports";
const PASSKEY = "#passkey-button";

/** `id` is the text that they type at the portal, which ignores case. */
const person = (name, ...enrols) => ({ id: name.toUpperCase(), name, email: `${name.split("@")[0]}@firm.example`, password: "tide pools at seven", base: "", enrols });
const ann = person("ann.lee@firm.example", "CONFIGURE_TOTP", "webauthn-register-passwordless");
const lou = person("lou", "CONFIGURE_TOTP");
const sam = person("sam@firm.example", "webauthn-register");
const pat = person("pat@firm.example");

describe("Keycloak", needs("keycloak"), () => {
  clientSuite("a realm moves in", ({ deployment, site, visit }) => {
    const keycloak = new Keycloak({ folder: deployment.folder, host: HOST, name: RP_ID, port: 12590 });
    const visitors = new Map();
    let file, payments;
    after(() => keycloak.server?.kill());

    async function logInBothWays() {
      const visitor = visitors.get(ann);
      const { tab } = visitor;
      await tab.context.clearCookies();
      await until("the portal to offer passkeys", async () => (await tab.goto(LOGIN), tab.has(PASSKEY)));
      await until("the client's login page", () => payments.needsLogin(visitor));
      await tab.click('.menu a:has-text("OTP")');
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
      file = await keycloak.export();
    });

    test("two operators import it, after a dry run that names who must enrol", async () => {
      const policy = `${deployment.folder}/policy.toml`;
      writeFileSync(policy, `${(await deployment.tidemark(["policy", "show"])).stdout}\n[passkeys]\nrp_id = "${RP_ID}"\norigins = ["${PORTAL}"]\n`);
      await deployment.bothOperators(["policy", "set", policy, "--reason", "test"]);
      payments = await startOpenidClient(site, "payments", ["--role", "dealer", "--require-role"]);
      const command = ["account", "import", file, "--participant", "C00001", "--passkey-rp-id", RP_ID];
      const dryRun = await deployment.tidemark([...command, "--dry-run"]);
      assert.deepEqual(dryRun.stdout.match(/(?<=^enrol again: )[^:]+/gm), [pat.name]);
      const printed = JSON.stringify([dryRun, await deployment.bothOperators(command)]);
      const credentials = JSON.parse(readFileSync(file, "utf8")).users.flatMap((user) => user.credentials);
      for (const secret of credentials.flatMap((one) => JSON.parse(one.secretData).value ?? [])) assert.ok(!printed.includes(secret.slice(0, 16)));
      assert.match((await deployment.tidemark(["account", "show", ann.name])).stdout, /credentials imported/);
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
      await tab.click('.menu a:has-text("OTP")');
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
