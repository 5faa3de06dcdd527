// The administrators' console: the three resets with a maker and a checker, and its other pages.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { cheung, lau, lee, ng, sit, wong } from "./support/people.js";
import { MONDAY, suite } from "./support/suite.js";

suite("the console", MONDAY, ({ visit }) => {
  let maker, checker, user;

  /** Lets the checker approve the request that the maker has just made. */
  async function approve() {
    await maker.tab.shows("#notice", "waiting for another administrator");
    assert.equal(await maker.tab.has('button[value="approve"]'), false);
    await checker.tab.goto("/dms/requests");
    await checker.tab.click(`a[href="${maker.tab.path}"]`);
    await checker.stepUp("smartcard", 'button[value="approve"]');
    await checker.tab.shows("#notice", "approved and carried out");
  }

  async function reset(action, fields) {
    await maker.openAction(wong, action);
    await maker.tab.submit({ ...fields, reason: "asked by telephone" });
    await user.tab.goto("/account");
    await user.isLoggedIn();
    await approve();
    await user.isLoggedOut();
  }

  test("one administrator logs in by OTP and another by card", async () => {
    [maker, checker, user] = [await visit(cheung), await visit(sit, { card: sit.card }), await visit(wong)];
    await maker.setUp({ channel: "email" });
    await maker.logInWithOtp();
    await checker.logInWithCard();
    await user.setUp({ channel: "app" });
    await user.logInWithOtp();
  });

  test("a password reset keeps the app", async () => {
    await reset("reset-password", { why: "routine" });
    const forgotten = wong.password;
    wong.password = "the password after one reset";
    await user.setUp({ goal: "password" });
    await user.otpIsRejected({ password: forgotten });
    await user.logInWithOtp();
  });

  test("a reset of the authenticators keeps the password", async () => {
    await reset("reset-channel", { why: "lost" });
    const lost = wong.app;
    await user.setUp({ goal: "channel", channel: "app", proof: { current_password: wong.password } });
    await user.otpIsRejected({ app: lost });
    await user.logInWithOtp();
  });

  test("a reset of both keeps neither", async () => {
    await reset("reset-both");
    await user.otpIsRejected();
    wong.password = "a fresh start on both counts";
    await user.setUp({ channel: "email" });
    await user.logInWithOtp();
  });

  test("a new user's name stays text, and search finds it", async () => {
    const title = '<img src=x onerror="alert(1)"> 陳大文 & Sons';
    await maker.tab.goto("/dms/users/new");
    await maker.tab.submit({ user_id: "C00001U7", title, email: "a.rather.long.address@subsidiary.harbour.example", reason: "joined" });
    await approve();
    await maker.tab.goto("/dms/users");
    await maker.tab.submit({ q: "陳大文" });
    assert.equal(await maker.tab.text("tbody bdi"), title);
    await maker.tab.click("tbody a");
    await maker.tab.shows("h1", title);
    assert.equal(await maker.tab.has("main img"), false);
  });

  test("a suspension is checked, and its reversal is approved with a code", async () => {
    await checker.openAction(ng, "suspend");
    await checker.tab.submit({ reason: "on leave" });
    await maker.tab.goto("/dms/home");
    await maker.tab.click("#to-do-removals a");
    await maker.tab.click(`tr:has-text("${ng.id}") button`);
    await maker.tab.shows("#notice", "Your check has been recorded");

    await checker.openAction(ng, "resume");
    await checker.tab.submit({ reason: "back from leave" });
    await maker.tab.goto(checker.tab.path);
    await maker.tab.shows(".suspension", `Suspended by ${sit.id}`);
    await maker.tab.shows(".suspension", "on leave");
    await maker.stepUp("otp", 'button[value="approve"]');
    await maker.tab.goto(`/dms/users/${ng.id}`);
    await maker.tab.shows(".heading .tag", "Active");
  });

  test("a rejected request changes nothing", async () => {
    await maker.openAction(ng, "delete");
    await maker.tab.submit({ reason: "a mistake" });
    await checker.tab.goto(maker.tab.path);
    await checker.tab.submit({ reason: "still works here" }, 'button[value="reject"]');
    await checker.tab.shows(".heading .tag", "Rejected");
    await maker.tab.goto(`/dms/users/${ng.id}`);
    await maker.tab.shows(".heading .tag", "Active");
  });

  test("every action in a user's menu has a form", async () => {
    await maker.tab.goto(`/dms/users/${wong.id}`);
    const links = await maker.tab.page.locator(".situation a, .emergency a").evaluateAll((all) => all.map((link) => link.href));
    assert.ok(links.length >= 10, `only ${links.length} actions`);
    assert.equal(await maker.tab.has('.situation a[href$="/stolen"]'), false);
    await maker.tab.shows(".emergency", "This account was stolen");
    for (const link of links) {
      await maker.tab.goto(link);
      await maker.tab.shows(".eyebrow", wong.id);
      assert.ok(await maker.tab.has("main form button"), link);
    }
  });

  test("one step-up by card issues the selected users' spoken codes, and the refused are named first", async () => {
    const { tab } = checker;
    await tab.goto("/dms/users");
    for (const id of [lee.id, "C00001U7"]) await tab.page.getByLabel(`Select ${id}`).check();
    await tab.click("#check-codes");
    await tab.shows('#checked-users tr:has-text("C00001U7")', "You chose the e-mail address");
    await checker.stepUp("smartcard");
    await tab.shows("#issued-codes", lee.id);
    assert.match(await tab.text("#issued-codes code"), /^\w{5}-\w{5}$/);
    await tab.goto(tab.path);
    await tab.shows("#notice", "shown only once");
  });

  test("a short address stays on one line, and the actions on a selection stay in view", async () => {
    const { page } = maker.tab;
    await maker.tab.goto("/dms/users");
    for (const width of [1280, 360]) {
      await page.setViewportSize({ width, height: 400 });
      const address = page.locator(`td span:text-is("${wong.email}")`);
      const { height } = await address.boundingBox();
      assert.ok(height < 30, `${height} px high at ${width} px`);
      await page.locator(".select").last().check();
      const bar = await page.locator("#check-codes").boundingBox();
      assert.ok(bar.y >= 0 && bar.y + bar.height <= 400, `the button is at ${bar.y} px, at ${width} px`);
    }
  });

  test("readiness, its download and the audit show this firm and no other", async () => {
    const { tab } = maker;
    await tab.goto("/dms/readiness");
    const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.page.click('a[href$=".csv"]')]);
    await tab.goto("/dms/audit");
    for (const text of [readFileSync(await download.path(), "utf8"), await tab.text("main table")]) {
      assert.ok(text.includes(wong.id) && !text.includes("C00002"), text);
    }
    assert.equal((await tab.goto(`/dms/users/${lau.id}`)).status(), 404);
  });

  test("the user list sorts, and readiness leads to the people and reminds them", async () => {
    const { tab } = maker;
    await tab.goto("/dms/users");
    await tab.click('thead a:has-text("User ID")');
    await tab.shows("tbody tr:first-child", "C00001U7");
    await tab.goto("/dms/readiness");
    await tab.click('a[href$="stage=no-email"]');
    await tab.shows("#total", "1 to 1 of 1");
    await tab.goto("/dms/readiness");
    await tab.click("#remind");
    await tab.shows("#notice", "Reminders are on their way");
    assert.equal(await tab.has("#remind"), false);
  });

  test("the audit explains a bad filter beside its field, and finds a suspension with its reason", async () => {
    const { tab } = maker;
    await tab.goto("/dms/audit");
    await tab.submit({ user: "two words" });
    await tab.shows("#user-error", "Enter one user ID");
    await tab.submit({ user: ng.id });
    await tab.shows(`tr:has-text("${sit.id} suspended ${ng.id}.")`, "on leave");
  });

  test("login help explains a refusal from its reference", async () => {
    const { tab } = maker;
    const caller = await visit(ng);
    await caller.openLogin("otp");
    await caller.tab.submit({ user_id: ng.id, password: "not the password" });
    await caller.tab.submit({ code: "00000000" });
    await tab.goto("/dms/help");
    await tab.submit({ q: await caller.tab.text("#notice code") });
    await tab.shows("#person", ng.id);
    await tab.shows("#happened", "Remedy");
    await tab.submit({ q: wong.id });
    await tab.shows("#earlier", "The password was wrong");
    await tab.goto(`/dms/help?q=${wong.id}&lang=zh-Hant`);
    await tab.shows("#earlier", "密碼錯誤");
    await tab.goto("/dms/help?q=陳大文+sons&lang=en");
    await tab.click("#matches a");
    await tab.shows("#person", "C00001U7");
    await tab.submit({ q: "??" });
    await tab.shows("#q-error", "twelve digits");
  });

  test("the access report's page lists administrators, downloads it, and calls no joiner unused", async () => {
    const { tab } = maker;
    await tab.goto("/dms/audit/access.csv?date=2999-01-01");
    await tab.shows("#date-error", "earlier date");
    await tab.goto("/dms/audit/access");
    await tab.shows("#administrators", sit.id);
    const button = 'form[action$=".csv"] button';
    const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.page.click(button)]);
    assert.ok(readFileSync(await download.path(), "utf8").includes(wong.id));
    await tab.click('form[action="/dms/users"] button');
    // C00001U7 has never logged in, but has only just joined.
    assert.equal(await tab.page.inputValue('input[name="unused"]'), "90");
    await tab.shows("main", "Nothing found");
  });

  test("a user's login does not open the console", async () => {
    await user.tab.goto("/dms/users");
    assert.equal(user.tab.path, "/dms");
  });
});
