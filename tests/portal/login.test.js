// The habits that break login pages: keyboard, tabs, the back button, double clicks and pasting.

import assert from "node:assert/strict";
import { test } from "node:test";
import { PORTAL } from "./support/deployment.js";
import { chan, lau, wong } from "./support/people.js";
import { until } from "./support/process.js";
import { MONDAY, suite } from "./support/suite.js";
import { Visitor } from "./support/visitor.js";

suite("logging in", MONDAY, ({ deployment, visit }) => {
  /** Returns a new browser at the code page, and the code. */
  async function atCodePage(person, options) {
    const visitor = await visit(person, options);
    await visitor.openLogin("otp");
    return [visitor, await visitor.enterPassword()];
  }

  test("people set up 2FA without JavaScript", async () => {
    for (const [person, channel] of [[wong, "app"], [chan, "email"]]) {
      const visitor = await visit(person);
      await visitor.setUp({ channel });
      // A variable of portal.js.
      assert.equal(await visitor.tab.page.evaluate("typeof sentAt"), "undefined");
    }
  });

  test("a person logs in and out with the keyboard alone, and can see the focus", async () => {
    const user = await visit(wong, { scripts: true });
    const { tab } = user;
    const { keyboard } = tab.page;
    const enter = () => tab.navigate(() => keyboard.press("Enter"));
    async function tabTo(selector) {
      for (let presses = 0; !(await tab.has(`${selector}:focus`)); presses += 1) {
        assert.ok(presses < 20, `Tab does not reach ${selector}`);
        await keyboard.press("Tab");
      }
      const outline = await tab.page.evaluate(() => getComputedStyle(document.activeElement).outlineStyle);
      assert.notEqual(outline, "none", `the focus on ${selector} is invisible`);
    }

    await tab.goto("/");
    await keyboard.press("Tab");
    await tab.shows(":focus", "Skip to main content");
    await tabTo('a[href*="otp-online"]');
    await enter();
    await tabTo("#user_id");
    await keyboard.type(wong.id);
    await tabTo("#password");
    await keyboard.type(wong.password);
    const code = await user.codeAfter(enter);
    await tabTo("#code");
    await keyboard.type(code);
    await enter();
    await user.isLoggedIn();
    await tabTo("header button");
    await enter();
    await user.isLoggedOut();
  });

  test("password managers find a user name, a password and one code field", async () => {
    const user = await visit(wong);
    const purposes = () => user.tab.page.locator("main input:visible").evaluateAll((inputs) => inputs.map((input) => input.autocomplete));
    await user.openLogin("otp");
    assert.deepEqual(await purposes(), ["username", "current-password"]);
    await user.enterPassword();
    assert.deepEqual(await purposes(), ["one-time-code"]);
  });

  test("the first field has the focus, and then the field with the error", async () => {
    const user = await visit(wong);
    const { tab } = user;
    await user.openLogin("otp");
    await tab.page.waitForSelector("#user_id:focus");
    await tab.submit({ user_id: wong.id });
    await tab.shows("#password-error", "Enter your password");
    assert.equal(await tab.page.inputValue("#user_id"), wong.id);
    await tab.page.waitForSelector("#password:focus");
    assert.equal(await tab.has("#notice"), false);
    assert.equal(await tab.has(".password button"), false);
  });

  test("with JavaScript, a button shows and hides the password", async () => {
    const user = await visit(wong, { scripts: true });
    const { page } = user.tab;
    await user.openLogin("otp");
    for (const [name, type] of [["Show: Password", "text"], ["Hide: Password", "password"]]) {
      await page.getByRole("button", { name }).click();
      assert.equal(await page.getAttribute("#password", "type"), type);
    }
  });

  test("a pasted code may have spaces, a hyphen and full-width digits", async () => {
    const [user, code] = await atCodePage(wong);
    const fullWidth = code.slice(3).replace(/\d/g, (digit) => String.fromCodePoint(0xff10 + Number(digit)));
    await user.tab.page.focus("#code");
    await user.tab.page.keyboard.insertText(` ${code.slice(0, 3)} - ${fullWidth} `);
    await user.tab.submit();
    await user.isLoggedIn();
  });

  test("after a mistyped password, the refusal's main action logs in", async () => {
    const user = await visit(wong);
    await user.tryOtp({ password: "not the password" });
    await user.tab.shows("#notice", "is not correct");
    assert.ok(await user.tab.page.isVisible("#forgot"));
    await user.tab.submit({ code: await user.codeAfter(() => user.tab.submit({ password: wong.password })) });
    await user.isLoggedIn();
  });

  test("a mistyped code can be corrected", async () => {
    const [user, code] = await atCodePage(chan);
    await user.tab.submit({ code: code.replace(/^./, (digit) => (Number(digit) + 1) % 10) });
    await user.tab.shows("#notice", "is not correct");
    await user.tab.click("#second-step");
    await user.tab.submit({ code });
    await user.isLoggedIn();
  });

  for (const scripts of [false, true]) {
    test(`a double click logs in, ${scripts ? "with" : "without"} JavaScript`, async () => {
      const [user, code] = await atCodePage(chan, { scripts });
      const { page, devtools } = user.tab;
      await user.tab.fill({ code });
      let posts = 0;
      page.on("request", (request) => (posts += request.method() === "POST"));
      const box = await page.locator("main form button").first().boundingBox();
      // Delays the first response until after the second click.
      const network = { offline: false, downloadThroughput: -1, uploadThroughput: -1 };
      await devtools.send("Network.enable");
      await devtools.send("Network.emulateNetworkConditions", { ...network, latency: 1500 });
      const click = () => page.mouse.click(box.x + 10, box.y + 10);
      await Promise.all([page.waitForRequest((request) => request.method() === "POST"), click()]);
      await click();
      // The second click aborts the first navigation, which `waitForURL` would treat as a failure.
      await until("the account page", () => page.url() === `${PORTAL}/account`);
      await devtools.send("Network.emulateNetworkConditions", { ...network, latency: 0 });
      assert.equal(posts, scripts ? 1 : 2);
      await user.tab.goto("/account");
      await user.isLoggedIn();
    });
  }

  test("logins that were begun in two tabs can both be finished", async () => {
    const [first, firstCode] = await atCodePage(chan);
    const second = new Visitor(wong, await first.tab.newTab(), deployment);
    await second.openLogin("otp");
    const secondCode = await second.enterPassword();
    await first.tab.submit({ code: firstCode });
    await first.isLoggedIn();
    await second.tab.submit({ code: secondCode });
    await second.isLoggedIn();
  });

  test("a form from an earlier login in another tab changes nothing", async () => {
    const first = await visit(chan);
    await first.logInWithOtp();
    await first.tab.goto("/account/logins");
    const second = new Visitor(wong, await first.tab.newTab(), deployment);
    await second.tryOtp();
    await first.tab.click('button[value="all"]');
    await first.tab.shows("#notice", "nothing was changed");
    await second.tab.goto("/account");
    await second.isLoggedIn();
  });

  for (const scripts of [false, true]) {
    test(`the back button neither ends nor reveals a login, ${scripts ? "with" : "without"} JavaScript`, async () => {
      const user = await visit(wong, { scripts });
      const { page } = user.tab;
      await user.logInWithOtp();
      await page.goBack();
      await user.isLoggedIn();
      await user.logOut();
      await page.goBack();
      assert.ok(!(await user.tab.text("body")).includes(wong.id), await user.tab.describe());
    });
  }

  test("a person ends a login in another browser", async () => {
    const [here, there] = [await visit(wong), await visit(wong)];
    await here.logInWithOtp();
    await here.tab.goto("/account/logins");
    await here.tab.click('button[value="all"]');
    await there.logInWithOtp();
    await here.logInWithOtp();
    await here.tab.goto("/account/logins");
    await here.tab.click("tbody button");
    await here.isLoggedIn();
    await there.isLoggedOut();
  });

  test("a person logs in in Traditional Chinese", async () => {
    const user = await visit(chan);
    await user.tab.goto("/");
    await user.tab.click('a[hreflang="zh-Hant"]');
    await user.openLogin("otp");
    const code = await user.enterPassword();
    await user.tab.submit({ code: "0" });
    assert.match(await user.tab.text("#notice"), /\p{Script=Han}/u);
    await user.tab.click("#second-step");
    await user.tab.submit({ code });
    await user.isLoggedIn();
    assert.equal(await user.tab.page.getAttribute("html", "lang"), "zh-Hant");
  });

  test("an unknown user id gets the same pages as a known one with a wrong password", async () => {
    const texts = [];
    for (const id of [wong.id, lau.id, "C00001U9"]) {
      const user = await visit(wong);
      await user.openLogin("otp");
      await user.tab.submit({ user_id: id, password: "not the password" });
      await user.tab.submit({ code: "000000" });
      await user.tab.shows("#notice", "is not correct");
      texts.push((await user.tab.text("body")).replace(id, "ID").replace(/Reference: [\d-]{14}/, "Reference"));
    }
    assert.deepEqual(texts, [texts[0], texts[0], texts[0]]);
  });

  test("page scripts see no cookie, and a restart of the portal logs nobody out", async () => {
    const user = await visit(wong, { scripts: true });
    await user.logInWithOtp();
    assert.equal(await user.tab.page.evaluate("typeof sentAt"), "number");
    assert.equal(await user.tab.page.evaluate(() => document.cookie), "");
    await deployment.servers.portal.kill();
    await deployment.startPortal();
    await user.tab.goto("/account");
    await user.isLoggedIn();
    assert.equal((await user.tab.goto("/no-such-page")).status(), 404);
  });
});
