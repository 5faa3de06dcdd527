// Routine work: forgotten passwords, saving recovery codes, joiners and leavers, and an idle login.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { HOST_NAMES, PORTAL } from "./support/deployment.js";
import { Devices } from "./support/passkeys.js";
import { chan, cheung, ng, sit, wong } from "./support/people.js";
import { until } from "./support/process.js";
import { MONDAY, suite } from "./support/suite.js";

const LOGIN = "/login?option=ccms-otp-reports";
const PASSKEY = "#passkey-button";

suite("routine work", MONDAY, ({ deployment, visit }) => {
  let user, maker, checker;

  const firstButton = (tab) => tab.page.locator("main button").first().getAttribute("id");

  async function choosePassword({ tab, person }) {
    person.password = "remembered at last, by the sea";
    await tab.submit({ new_password: person.password, repeat_password: person.password });
    await tab.shows("#notice", "Your password has been reset");
  }

  async function approve() {
    await checker.tab.goto(maker.tab.path);
    await checker.stepUp("smartcard", 'button[value="approve"]');
    await checker.tab.shows("#notice", "approved and carried out");
  }

  test("a new browser shows the passkey at both steps, and a set-up preselects it", async () => {
    const file = `${deployment.folder}/policy.toml`;
    const { stdout } = await deployment.tidemark(["policy", "show"]);
    writeFileSync(file, `${stdout}\n[passkeys]\nrp_id = "${HOST_NAMES[0]}"\norigins = ["${PORTAL}"]\n`);
    await deployment.bothOperators(["policy", "set", file, "--reason", "test"]);
    user = await visit(wong, { scripts: true });
    const { tab } = user;
    await (await Devices.attach(tab)).use("phone");
    await until("the portal to offer passkeys", async () => (await tab.goto(LOGIN), tab.has(PASSKEY)));
    assert.ok(await tab.page.isVisible(PASSKEY));
    await tab.submit({ user_id: wong.id, password: "not set up yet" });
    await tab.shows("h1", "Enter your code");
    assert.ok(await tab.page.isVisible(PASSKEY));
    await user.openLogin("smartcard");
    assert.equal(await tab.page.getAttribute("#password", "autocomplete"), "new-password");

    await tab.submit({ activation_code: await user.requestActivation() });
    assert.ok(await tab.page.locator('[name="channel"]').first().isChecked());
    await tab.submit();
    await tab.submit({ card_password: wong.cardPassword });
    await tab.submit({ new_password: wong.password, repeat_password: wong.password });
    await tab.click(PASSKEY);
  });

  test("recovery codes survive a reload, and can be downloaded and printed until they are confirmed", async () => {
    const { tab } = user;
    const codes = await tab.text("#recovery-codes code");
    await tab.navigate(() => tab.page.reload());
    await tab.click("#continue");
    await tab.shows("#saved-error", "tick the box");
    await tab.goto(LOGIN);
    await tab.click(PASSKEY);
    await tab.click("#unsaved-codes a");
    assert.equal(await tab.text("#recovery-codes code"), codes);

    const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.page.click("#download")]);
    assert.ok(readFileSync(await download.path(), "utf8").includes(codes.replaceAll("\n", "\r\n")));
    await tab.page.evaluate(() => void (window.print = () => (document.title = "printed")));
    await tab.page.click("#print");
    assert.equal(await tab.page.title(), "printed");
    await user.saveRecoveryCodes();
    await tab.goto(download.url());
    assert.equal(await tab.has("#recovery-codes, #unsaved-codes"), false);
  });

  test("a step-up offers the passkey first, and the login names its browser", async () => {
    const { tab } = user;
    await tab.goto("/account/logins");
    await tab.shows("main table", "Chrome, ");
    await tab.goto("/account/channel");
    await tab.click("main form button");
    assert.equal(await firstButton(tab), "passkey-button");
  });

  test("a passkey alone resets a forgotten password, but only at its own portal", async () => {
    const { tab } = user;
    await tab.goto("/dms/forgot");
    await tab.click(PASSKEY);
    await tab.shows("#notice", "That passkey was not accepted");
    await tab.goto(LOGIN);
    await tab.click("#forgot");
    await tab.click(PASSKEY);
    await choosePassword(user);
    await tab.click("#use-password");
    await tab.submit({ password: wong.password });
    await tab.click(PASSKEY);
    await user.isLoggedIn();
  });

  test("without JavaScript, a mailed code resets it with the app or the card", async () => {
    for (const person of [chan, ng]) {
      const visitor = await visit(person, { card: person === ng ? ng.card : undefined });
      const { tab } = visitor;
      await visitor.setUp({ channel: person === ng ? "email" : "app" });
      await tab.click("#forgot");
      const activation_code = await visitor.requestActivation(true);
      if (person.app) await tab.submit({ activation_code, code: await person.app.nextCode() });
      else {
        await tab.submit({ activation_code }, "#use-card");
        await tab.click("#card-link");
      }
      await choosePassword(visitor);
      await visitor.logInWithOtp();
    }
  });

  test("a new user's roles and leaving date survive an idle login, and reach the account", async () => {
    await deployment.bothOperators(["application", "register", "ccms", "--role", "clerk", "--role", "dealer", "--reason", "test"]);
    [maker, checker] = [await visit(cheung), await visit(sit, { card: sit.card })];
    const { tab } = maker;
    await maker.setUp({ channel: "email" });
    await maker.logInWithOtp();
    await tab.goto("/dms/users/new");
    await tab.page.getByLabel("ccms/dealer").check();
    await tab.submit({ user_id: "N1", title: "Au", leaving_date: "01/07/2023", reason: "intern" });
    await tab.shows("#leaving_date-error", "cannot be confused");
    await deployment.jumpTo("2023-06-12T11:00");
    await tab.submit({ leaving_date: "2023-07-01" });
    await tab.shows("#notice", "Nothing was done");
    await tab.click('.menu a[href*="-otp-"]');
    await tab.submit({ code: await maker.enterPassword() });
    await tab.shows("#notice", "Nothing has been done yet");
    await tab.submit();
    await checker.logInWithCard();
    await approve();
    const { stdout } = await deployment.tidemark(["account", "show", "N1"]);
    assert.match(stdout, /roles: ccms\/dealer\nsub: \S+\nleaving date: 2023-07-01/);

    await maker.openAction({ id: "N1" }, "leaving-date");
    await tab.submit({ leaving_date: "", reason: "stays" });
    await approve();
    await tab.goto("/dms/users/N1");
    assert.doesNotMatch(await tab.text(".facts"), /2023-07-01/);
  });

  test("joiners are uploaded as CSV, and leavers as a workbook with date cells", async () => {
    const { tab } = maker;
    const joiners = { name: "joiners.csv", mimeType: "text/csv", buffer: Buffer.from("user_id,name,roles\nN2,陳大文,ccms/clerk\nN3,Bo,\n") };
    for (const [kind, file] of [["joiners", joiners], ["leavers", "support/leavers.xlsx"]]) {
      await tab.goto("/dms/requests");
      await tab.click(`a[href$="for=${kind}"]`);
      await tab.page.setInputFiles("#file", file);
      await tab.submit({ reason: "June" });
      await tab.shows("#summary", "Ready to submit: 2.");
      await tab.submit();
      await approve();
    }
    await tab.goto("/dms/users/N2");
    await tab.shows(".facts", "2023-06-30");
    await maker.openAction({ id: "N3" }, "resume");
    await tab.shows(".notice.warn", "clears it");
  });
});
