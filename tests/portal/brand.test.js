// The login pages with the default and with a red brand: one main action, WCAG AA, and a drill's notice.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { AXE, RULES } from "./support/accessibility.js";
import { HOST_NAMES, PORTAL } from "./support/deployment.js";
import { until } from "./support/process.js";
import { openSessionTwo, SESSION_ONE } from "./support/saturday.js";
import { suite } from "./support/suite.js";

const { PORTAL_SCREENSHOTS } = process.env;
const LOGIN = "/login?option=ccms-otp-online";
const [PASSWORD, HASH] = ["imported secret", "{SSHA}zLu+Sb/dOahiNvn4dYqxp35jssJzYWx0c2FsdA=="];
const movedIn = (id) => ({ id, email: `${id.toLowerCase()}@harbour.example`, password: PASSWORD, base: "" });
const PEOPLE = { default: movedIn("ZOE"), red: movedIn("YAN") };
/** White text would not pass on this red. */
const RED = `colour = "#ff1f1f"
wordmark = "wordmark.svg"
font = "brand.woff2"
links = [{ label = { en = "Privacy", zh_hant = "私隱" }, url = "https://example.com/privacy" }]`;
const WORDMARK = '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 400 40"><text y="32" font-size="36" fill="#ff1f1f">EXAMPLE CLEARING</text></svg>';

suite("brands", SESSION_ONE, ({ deployment, visit }) => {
  const style = (page, selector, property) => page.$eval(selector, (element, name) => getComputedStyle(element)[name], property);

  /** Checks the page at both widths, with "Having trouble?" open, and mirrored as for Arabic. */
  async function inspect({ page }, name) {
    assert.equal(await page.locator("main .button:not(.quiet):visible").count(), 1, `${name}: main actions`);
    const trouble = page.locator("#trouble summary");
    if (await page.locator("#trouble[open]").count()) await trouble.click();
    await page.evaluate(AXE);
    for (const width of [1280, 320]) {
      await page.setViewportSize({ width, height: 720 });
      if (PORTAL_SCREENSHOTS) await page.screenshot({ path: `${PORTAL_SCREENSHOTS}/brand-${name}-${width}.png`, fullPage: true });
      if (await trouble.count()) await trouble.click();
      const { violations } = await page.evaluate((runOnly) => window.axe.run({ runOnly, preload: false }), RULES);
      assert.deepEqual(violations.map(({ id, nodes }) => `${id} at ${nodes[0].target}`), [], `${name} at ${width} px`);
      for (const direction of ["rtl", "ltr"]) {
        const used = await page.$eval("html", (html, dir) => Object.assign(html, { dir }).scrollWidth, direction);
        assert.ok(used <= width, `${name}, ${direction}: ${used} px of ${width}`);
      }
      if (await trouble.count()) await trouble.click();
    }
  }

  /** Somebody who has only a password goes from the login to the set-up, and back to a login. */
  async function walk(brand) {
    const person = PEOPLE[brand];
    const visitor = await visit(person, { scripts: true, audited: false });
    const { tab } = visitor;
    const look = (name) => inspect(tab, `${brand}-${name}`);
    for (const page of ["forgot", "recover"]) {
      await tab.goto(`/${page}`);
      await look(page);
    }
    await tab.goto(LOGIN);
    await look("password");
    await tab.submit({ user_id: person.email, password: PASSWORD });
    await look("code");
    await tab.submit({ code: "12345678" });
    assert.equal((await tab.text("body")).match(/is not correct/g).length, 1);
    await look("refused");

    await tab.click("#first-time");
    await look("set-up");
    const activation_code = await deployment.mailbox.codeAfter(person.email, () => tab.submit());
    await tab.submit({ activation_code: "AAAAA-AAAAA" });
    await tab.page.waitForSelector("#activation_code:focus");
    const [focus, error] = [await style(tab.page, ":focus", "outlineColor"), await style(tab.page, ".error", "color")];
    assert.equal(focus, await style(tab.page, "body", "color"));
    assert.notEqual(focus, error);
    await look("activation");
    await tab.submit({ activation_code });
    await look("authenticator");
    await tab.submit({ channel: "email" });
    assert.doesNotMatch(await tab.text("main"), /reset/);
    await look("proof");
    const code = await visitor.codeAfter(() => tab.submit({ current_password: PASSWORD }));
    await look("finish");
    await tab.submit({ code });
    await visitor.saveRecoveryCodes();
    await tab.submit({ code: await visitor.codeAfter(() => tab.submit({ password: PASSWORD })) });
    await visitor.isLoggedIn();
  }

  test("operators enable passkeys, and import two people who have only a password", async () => {
    const [policy, people] = [`${deployment.folder}/policy.toml`, `${deployment.folder}/people.csv`];
    const { stdout } = await deployment.tidemark(["policy", "show"]);
    writeFileSync(policy, `${stdout}\n[passkeys]\nrp_id = "${HOST_NAMES[0]}"\norigins = ["${PORTAL}"]\n`);
    await deployment.bothOperators(["policy", "set", policy, "--reason", "test"]);
    const rows = Object.values(PEOPLE).map(({ id, email }) => `C00001,${id},user,${id},${email},${email},${HASH}\n`);
    writeFileSync(people, `participant,id,class,name,email,login_name,password_hash\n${rows.join("")}`);
    await deployment.bothOperators(["account", "import", people]);
    const { tab } = await visit(PEOPLE.default);
    await until("the portal to offer passkeys", async () => (await tab.goto(LOGIN), tab.has("#passkey-button")));
  });

  test("with the default brand, each step has one main action and passes at both widths", () => walk("default"));

  test("so it does with a red brand", async () => {
    writeFileSync(`${deployment.folder}/wordmark.svg`, WORDMARK);
    // Only a header: the browser fetches it, and then falls back to its own font.
    writeFileSync(`${deployment.folder}/brand.woff2`, "wOF2\0\x01\0\0\0\0\0\x0c");
    await deployment.servers.portal.kill();
    await deployment.startPortal("", [['colour = "#12355b"', RED]]);
    await walk("red");
  });

  test("the brand reaches the outage page, but not a drill's notice", async () => {
    await openSessionTwo(deployment);
    const { tab } = await visit(PEOPLE.red, { scripts: true, audited: false });
    const { page } = tab;
    const [font] = await Promise.all([page.waitForResponse(/\/assets\/font/), tab.goto(LOGIN)]);
    assert.equal(font.headers()["content-type"], "font/woff2");
    await inspect(tab, "red-drill");
    assert.doesNotMatch(await style(page, "#secondary-banner strong", "fontFamily"), /tidemark-brand/);
    assert.equal(await page.$eval("#secondary-banner", (banner) => banner.offsetTop), 0);
    for (const path of [LOGIN, "/unavailable"]) {
      await tab.goto(path);
      assert.match(await style(page, "h1", "fontFamily"), /^tidemark-brand/);
      assert.equal(await style(page, ".actions .button", "backgroundColor"), "rgb(255, 31, 31)");
      assert.equal(await page.getAttribute("header img", "alt"), "Example Clearing");
      assert.doesNotMatch(await tab.text("header"), /Example Clearing/);
      await tab.shows("footer a", "Privacy");
    }
  });
});
