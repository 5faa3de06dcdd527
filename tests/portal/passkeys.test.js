// Passkeys, spare authenticators and recovery codes, at both centres, with Chromium's virtual authenticator.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { test } from "node:test";
import { APPLICATION, CLIENT_DOMAIN, HOST, HOST_NAMES, PORTAL } from "./support/deployment.js";
import { Devices } from "./support/passkeys.js";
import { chan, cheung, wong } from "./support/people.js";
import { until } from "./support/process.js";
import { openSessionTwo, rollOver, SESSION_ONE } from "./support/saturday.js";
import { MONDAY, suite } from "./support/suite.js";

const RP_ID = HOST_NAMES[0];
const LIST = "/account/authenticators";
const LOGIN = "/login?option=ccms-otp-reports";
const PASSKEY = "#passkey-button";
/** The exit code of a command that worked, but with a warning. */
const DONE_WITH_WARNING = 6;

suite("passkeys", SESSION_ONE, ({ deployment, visit }) => {
  let user, tab, devices, other;

  const names = async () => (await tab.goto(LIST), tab.page.locator("#authenticators tbody th").allInnerTexts());

  async function tryPasskey() {
    await tab.context.clearCookies();
    await tab.goto(LOGIN);
    await tab.click(PASSKEY);
  }

  async function logIn() {
    await tryPasskey();
    await user.isLoggedIn();
  }

  test("operators enable passkeys", async () => {
    const file = `${deployment.folder}/policy.toml`;
    const { stdout } = await deployment.tidemark(["policy", "show"]);
    writeFileSync(file, `${stdout}\n[passkeys]\nrp_id = "${RP_ID}"\norigins = ["${PORTAL}"]\n`);
    await deployment.bothOperators(["policy", "set", file, "--reason", "test"]);
    user = await visit(wong, { scripts: true });
    ({ tab } = user);
    devices = await Devices.attach(tab);
    await until("the portal to offer passkeys", async () => (await tab.goto(LOGIN), tab.has(PASSKEY)));
  });

  test("a person sets up a passkey, and sees the recovery codes once", async () => {
    await devices.use("phone");
    await tab.submit({ activation_code: await user.requestActivation() });
    await tab.submit({ channel: "passkey" });
    await tab.submit({ card_password: wong.cardPassword });
    await tab.submit({ new_password: wong.password, repeat_password: wong.password });
    await tab.submit({ title: "Phone <b>" }, PASSKEY);
    const page = tab.page.url();
    await user.finishSetUp();
    await tab.goto(page);
    assert.equal(await tab.has("#recovery-codes"), false);
    assert.equal((await devices.passkeys()).length, 1);
  });

  test("the passkey logs in with the password, without it, and by autofill", async () => {
    const mainAction = () => tab.text("main .button:not(.quiet):visible");
    // The browser remembers the set-up.
    await tab.goto(LOGIN);
    assert.equal(await mainAction(), "Log in with a passkey");
    await tab.click("#use-password");
    await tab.submit({ user_id: wong.id, password: "not the password" });
    assert.equal(await mainAction(), "Log in");
    await tab.click(PASSKEY);
    await tab.shows("#notice", "password or passkey is not correct");
    await tab.submit({ password: wong.password });
    await tab.click(PASSKEY);
    await user.isLoggedIn();

    await tab.goto(LOGIN);
    await tab.submit({ user_id: wong.id, password: wong.password });
    assert.equal(await mainAction(), "Use a passkey");
    await tab.click("#use-code");
    assert.equal(await mainAction(), "Log in");

    await logIn();
    await tab.goto("/account/logins");
    await tab.shows("main table", "Passkey");

    await tab.context.clearCookies();
    await tab.page.goto(Devices.allowAutofill(PORTAL + LOGIN), { waitUntil: "commit" });
    await tab.page.waitForURL(/\/account/);
    await user.isLoggedIn();
  });

  test("a login page that is older than a challenge still works", async () => {
    await tab.context.clearCookies();
    await tab.goto(LOGIN);
    assert.equal(await tab.page.getAttribute("#user_id", "autocomplete"), "username webauthn");
    await deployment.jumpTo("2023-06-10T18:20");
    await tab.click(PASSKEY);
    await user.isLoggedIn();
  });

  test("without JavaScript, the passkey button is explained, and codes work", async () => {
    other = await visit(chan);
    await other.setUp({ channel: "email" });
    assert.equal(await other.tab.page.isVisible(PASSKEY), false);
    await other.tab.shows("main", "Passkeys need JavaScript");
    await other.logInWithOtp({ service: "reports" });
  });

  test("after a step-up, a second key is added; the first device is refused as a duplicate", async () => {
    await tab.goto(LIST);
    await tab.shows("#last", "cannot remove the last");
    await tab.click('#add button[value="passkey"]');
    await tab.click(PASSKEY);
    await tab.page.click(PASSKEY);
    await tab.page.waitForSelector(".passkey .error");
    await tab.shows(".passkey .error", "already has a passkey");
    await devices.use("key");
    await tab.submit({ title: "Key" }, PASSKEY);
    await tab.shows("#notice", "has been added");
    await tab.click('tbody tr:nth-child(2) a[href$="/rename"]');
    await tab.submit({ title: "Blue key" });
    assert.deepEqual(await names(), ["Phone <b>", "Blue key"]);
  });

  test("a device without a passkey gets an explanation, and the person can try again", async () => {
    await devices.use("new phone");
    await tab.context.clearCookies();
    await tab.goto(LOGIN);
    await tab.page.click(PASSKEY);
    await tab.page.waitForSelector(".passkey .error");
    await tab.shows(".passkey .error", "No passkey was used");
    await devices.use("key");
    await tab.click(PASSKEY);
    await user.isLoggedIn();
  });

  test("a recovery code replaces the lost phone within four pages, and works once", async () => {
    await devices.use("new phone");
    await tab.context.clearCookies();
    await tab.goto(LOGIN);
    await tab.submit({ user_id: wong.id, password: wong.password });
    let pages = 0;
    const count = () => (pages += 1);
    tab.page.on("load", count);
    await tab.click("#recover");
    const credentials = { user_id: wong.id, password: wong.password, recovery_code: wong.recoveryCodes[0], channel: "passkey" };
    await tab.submit(credentials);
    assert.equal(await tab.has("#kept :checked"), false);
    await tab.page.getByLabel("Blue key").check();
    await tab.submit({ title: "New phone" }, PASSKEY);
    await tab.shows("#notice", "Recovery codes left: 9");
    await tab.click(PASSKEY);
    tab.page.off("load", count);
    await user.isLoggedIn();
    assert.ok(pages <= 4, `${pages} pages`);
    assert.deepEqual(await names(), ["Blue key", "New phone"]);

    await tab.goto("/recover");
    await tab.submit(credentials);
    await tab.shows("#recovery_code-error", "Each code works once");
    await devices.use("phone");
    await tryPasskey();
    await tab.shows("#notice", "That passkey was not accepted");
    await devices.use("new phone");
  });

  test("a page on another origin cannot use the passkey", async (t) => {
    const tls = { cert: readFileSync(`${deployment.folder}/login.pem`), key: readFileSync(`${deployment.folder}/login.key`) };
    const server = createServer(tls, (_, response) => response.writeHead(200, { "content-type": "text/html" }).end("<title>Other</title>"));
    await once(server.listen(0, HOST), "listening");
    t.after(() => server.close().closeAllConnections());
    await tab.context.clearCookies();
    await tab.goto(LOGIN);
    const { challenge } = await tab.page.evaluate(async () => (await fetch("/passkey/challenge")).json());

    /** Requests a signature over the portal's challenge, from a page of the test's server. */
    async function signAt(host) {
      await tab.page.goto(`https://${host}:${server.address().port}/`);
      const sign = async ([rpId, bytes]) => {
        const publicKey = { rpId, challenge: Uint8Array.from(bytes), userVerification: "required" };
        return navigator.credentials.get({ publicKey }).then((credential) => credential.toJSON(), (error) => error.name);
      };
      return tab.page.evaluate(sign, [RP_ID, [...Buffer.from(challenge, "base64url")]]);
    }
    assert.equal(await signAt(`other.${CLIENT_DOMAIN}`), "SecurityError");

    // The browser signs for another port of the same host, so the node must refuse it.
    const { rawId, response } = await signAt(RP_ID);
    const { clientDataJSON, authenticatorData, signature, userHandle } = response;
    const fields = { credential_id: rawId, client_data: clientDataJSON, authenticator_data: authenticatorData, signature, user_handle: userHandle };
    await tab.goto(LOGIN);
    const send = (button, values) => {
      for (const [name, value] of Object.entries(values)) button.form.elements[name].value = value;
      button.form.submit();
    };
    await tab.navigate(() => tab.page.$eval(PASSKEY, send, fields));
    await tab.shows("#notice", `:${server.address().port}`);
    await user.isLoggedOut();
  });

  test("at the secondary the passkey works, but enrolment and recovery are refused", async () => {
    await openSessionTwo(deployment);
    await logIn();
    await tab.goto(LIST);
    await tab.shows("#passkey-on-branch", "your device would keep it");
    assert.equal(await tab.has('#add button[value="passkey"], #recovery button'), false);
    await tab.click('tbody tr:first-child a[href$="/remove"]');
    await tab.shows("#removal-stays", "repeated afterwards");
    await tab.goto("/forgot");
    await tab.shows("#no-reset", "would be discarded");
    await tab.goto("/recover");
    await tab.shows("#no-recovery", "a used code would work again");

    const newcomer = await visit(cheung);
    await newcomer.tab.submit({ activation_code: await newcomer.requestActivation() });
    await newcomer.tab.shows("#passkey-on-branch", "next business day");
  });

  test("after rollover the passkey opens the application, and a spare can be removed", async () => {
    await rollOver(deployment);
    await deployment.jumpTo(MONDAY);
    await tab.context.clearCookies();
    await tab.goto(`${APPLICATION}/report`);
    await tab.click('.menu a[href*="otp-reports"]');
    await tab.click(PASSKEY);
    assert.equal(JSON.parse(await tab.text("pre")).headers["x-tidemark-user"], wong.id);

    await tab.goto(LIST);
    await tab.click('tbody tr:first-child a[href$="/remove"]');
    await tab.submit();
    await tab.click(PASSKEY);
    assert.deepEqual(await names(), ["New phone"]);
  });

  test("an application that requires a passkey refuses a code, and shows the way to add one", async () => {
    await deployment.bothOperators(["application", "register", "ccms", "--phishing-resistant", "--reason", "test"]);
    await other.tab.context.clearCookies();
    await other.tryOtp({ service: "reports" });
    await other.tab.shows("#passkey-required", "needs a passkey or a smartcard");
    await other.tab.click("#passkey-required a");
    await other.tab.submit({ code: await other.enterPassword() });
    assert.equal(other.tab.path, LIST);
    await other.tab.shows("#needs-half", "spoken code");
    await logIn();
  });

  test("where administrators need a passkey, their recovery preselects it", async () => {
    const file = `${deployment.folder}/policy.toml`;
    const { stdout } = await deployment.tidemark(["policy", "show"]);
    writeFileSync(file, `phishing_resistant_administrators = true\n${stdout}`);
    await deployment.bothOperators(["policy", "set", file, "--reason", "test"]);
    const chosen = 'input[value="passkey"]:checked';
    await until("the passkey to be preselected", async () => (await other.tab.goto("/dms/recover"), other.tab.has(chosen)));
    await other.tab.shows("main", "Only if you have a smartcard");
  });

  test("after a promotion the passkey works, and the voided recovery codes are replaced", async () => {
    await deployment.servers.east.kill();
    const promote = ["centre", "promote", "--to", "west", "--confirm", "west", "--node", "2", "--reason", "east is lost"];
    await deployment.bothOperators([...promote, "--accept-loss=unknown", "--accept-split-brain"], [0, DONE_WITH_WARNING]);
    await user.isLoggedOut();
    await logIn();
    await tab.shows("#no-recovery-codes", "no longer work");
    await tab.click("#no-recovery-codes a");
    await tab.click("#recovery button");
    await tab.click(PASSKEY);
    await user.saveRecoveryCodes();
    await tab.shows("#codes-left", "10");
  });
});
