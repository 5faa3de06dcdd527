// A newcomer's walk through the checklist of `tidemark demo --serve`, on the real clock.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { Demo } from "./support/demo.js";
import { chan, cheung, sit, wong } from "./support/people.js";
import { run, until } from "./support/process.js";
import { suite } from "./support/suite.js";

function declare({ deployment, visit }) {
  const changed = "seventeen paper boats";
  const ticks = new Set();
  let user, administrator, guide;

  /** Waits until the checklist has ticked these steps, the earlier ones, and no others. */
  async function isTicked(...steps) {
    for (const step of steps) ticks.add(step);
    let shown;
    await until(`the ticks ${steps}`, async () => {
      await guide.goto("/demo");
      shown = await guide.page.locator(".tasks .done").evaluateAll((items) => items.map((item) => item.id));
      return steps.every((step) => shown.includes(step));
    });
    assert.deepEqual(new Set(shown), ticks);
  }

  async function advanceTo(stage) {
    await guide.goto("/demo");
    await guide.submit();
    await guide.shows(`#step-${stage}`, "Now");
  }

  const linkOf = (step) => guide.page.getAttribute(`#${step} a`, "href");

  test("following the checklist's links ticks nothing", async () => {
    guide = (await visit({})).tab;
    await guide.goto("/demo");
    const links = await guide.page.locator(".tasks a").evaluateAll((all) => all.map((link) => link.href));
    assert.equal(links.length, 8);
    for (const link of new Set(links)) await guide.goto(link);
    await isTicked();
  });

  test("session 1: a user sets up an app, sees 'Function not available' and logs out", async () => {
    user = await visit(chan);
    assert.equal(await linkOf("user-1-SetUp"), "/setup");
    await user.setUp({ channel: "app" });
    await isTicked("user-1-SetUp");
    await guide.shows("#mailbox", chan.email);
    await user.logInWithOtp();
    await user.tab.shows("#function-status", "Function not available");
    await isTicked("user-1-FirstLogin");
    const cookies = await user.tab.context.cookies();
    assert.ok(cookies.length > 0 && cookies.every((cookie) => !cookie.secure && cookie.httpOnly));
    await user.logOut();
    await isTicked("user-1-LogOut");
  });

  test("session 1: an administrator's steps and mail appear without a reload", async () => {
    const live = (await visit({}, { scripts: true })).tab;
    await live.goto("/demo");
    await live.page.evaluate(() => (window.isSamePage = true));
    administrator = await visit(cheung);
    assert.equal(await linkOf("administrator-1-SetUp"), "/dms/setup");
    await administrator.setUp({ channel: "email" });
    await administrator.logInWithOtp();
    await administrator.logOut();
    await live.page.waitForSelector("#administrator-1-LogOut.done");
    await live.shows("#count", "6 / 6");
    await live.shows("#mailbox", cheung.email);
    assert.equal(await live.page.evaluate(() => window.isSamePage), true);
    await live.page.close();
    await isTicked("administrator-1-SetUp", "administrator-1-FirstLogin", "administrator-1-LogOut");
  });

  test("session 1: the firm's second administrator logs in with a sample card", async () => {
    await guide.shows(`#people tr:has-text("${sit.id}")`, "Harbour Securities");
    await (await visit(sit, { card: deployment.cardOf(sit) })).logInWithCard();
    await isTicked("administrator-1-CardLogin");
  });

  test("session 2: both log in with session 1's 2FA and change their passwords", async () => {
    await advanceTo(2);
    await isTicked();
    for (const [role, visitor] of Object.entries({ user, administrator })) {
      await visitor.logInWithOtp();
      await visitor.changePassword(visitor.person.password, changed);
      await visitor.tab.shows("#secondary-banner", "will not be carried forward");
      await visitor.logOut();
      await isTicked(`${role}-2-CarriedLogin`, `${role}-2-ChangePassword`, `${role}-2-LogOut`);
    }
  });

  test("session 2: a user logs in with a sample card", async () => {
    const holder = await visit(wong, { card: deployment.cardOf(wong) });
    await holder.logInWithCard();
    await holder.tab.shows("#function-status", "Function not available");
    await isTicked("user-2-CardLogin");
  });

  test("on the next business day, only the earlier passwords work", async () => {
    await advanceTo(3);
    const mailed = () => administrator.deployment.mailbox.codes(administrator.person.email).length;
    const before = mailed();
    await administrator.openLogin("otp");
    await administrator.tab.submit({ user_id: administrator.person.id, password: changed });
    await isTicked();
    for (const visitor of [user, administrator]) await visitor.logInWithOtp();
    assert.equal(mailed(), before + 1, "only the right password gets a code");
    assert.equal(await user.tab.has("#function-status"), false);
    await isTicked("user-3-NextDayLogin", "administrator-3-NextDayLogin");
  });

  test("the page ends with the discarded changes and a report that verifies", async () => {
    const rows = await guide.page.locator("#discarded tbody tr").allInnerTexts();
    assert.deepEqual(
      rows.map((row) => row.split("\t").slice(0, 2)),
      [chan, cheung].map(({ id }) => ["Password changed", id]),
    );
    await guide.shows("#report .tag", "Passed");

    const bundle = await fetch(new URL("/demo/evidence.tmk", deployment.url.replace("localhost", "127.0.0.1")));
    writeFileSync(`${deployment.folder}/evidence.tmk`, Buffer.from(await bundle.arrayBuffer()));
    const [, ...args] = (await guide.text("#report pre")).split(" ");
    assert.match((await run(process.env.TIDEMARK_BIN, args, { cwd: deployment.folder })).stdout, /^PASS/);

    // The report is not a page of the portal, so it bypasses the tab's audit.
    const [report] = await Promise.all([guide.context.waitForEvent("page"), guide.page.click("#report a.button")]);
    assert.equal(await report.innerText(".verdict strong"), "Passed");
    assert.notEqual(await report.evaluate(() => getComputedStyle(document.body).maxWidth), "none", "its styles apply");
    await report.setViewportSize({ width: 320, height: 600 });
    assert.ok(await report.evaluate(() => document.querySelector("main") && document.documentElement.scrollWidth <= 320));
  });

  test("a second round starts with an empty session 2, and gets its own report", async () => {
    await advanceTo(2);
    for (const step of ticks) if (!step.includes("-1-")) ticks.delete(step);
    await isTicked();
    await advanceTo(3);
    await guide.shows("#discarded", "Nothing was changed");
    await guide.shows("#report .tag", "Nobody logged in");
  });
}

suite("the served demo", undefined, declare, new Demo());
