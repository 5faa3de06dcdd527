// The circular's annex in a browser without JavaScript: Saturday's two sessions, and the Monday after.
// It follows deploy/drills/annex-1.toml.

import assert from "node:assert/strict";
import { test } from "node:test";
import { APPLICATION, CARD_LISTENERS } from "./support/deployment.js";
import * as people from "./support/people.js";
import { openSessionTwo, rollOver, SESSION_ONE } from "./support/saturday.js";
import { suite } from "./support/suite.js";

const CHANGED = "chosen at the secondary";

suite("annex 1", "2023-06-10T17:45", ({ deployment, visit }) => {
  let chan, wong, lee, lau, yip, ng, cheung, mak;
  let firstApp, replacementApp;

  const isTestOnly = (visitor) => visitor.tab.shows("#function-status", "Function not available");
  const isWarned = (visitor) => visitor.tab.shows("#secondary-banner", "will not be carried forward");
  const isNotWarned = async (visitor) => assert.equal(await visitor.tab.has("#secondary-banner"), false);

  test("before session 1, the landing page says when the service opens", async () => {
    wong = await visit(people.wong);
    await wong.tab.goto("/");
    await wong.tab.shows("#closed", "18:00");
    await wong.tab.shows(".links", "Registration guide for users");
    await wong.tab.goto("/dms");
    await wong.tab.shows(".links", "Registration guide for delegated administrators");
  });

  test("session 1: a user logs in by card, sees 'Function not available' and logs out", async () => {
    await deployment.jumpTo(SESSION_ONE);
    chan = await visit(people.chan, { card: people.chan.card });
    await chan.logInWithCard();
    await isTestOnly(chan);
    await isNotWarned(chan);
    await chan.logOut();
    await chan.isLoggedOut();
  });

  test("session 1: users set up an app and log in by OTP", async () => {
    lau = await visit(people.lau);
    for (const user of [wong, lau]) {
      await user.setUp({ channel: "app" });
      await user.logInWithOtp({ service: "reports" });
      await isTestOnly(user);
    }
  });

  test("session 1: a test login does not open the protected application", async () => {
    await wong.tab.goto(`${APPLICATION}/report`);
    await isTestOnly(wong);
  });

  test("session 1: an administrator logs in by card and issues a code, with which a user sets up e-mail", async () => {
    cheung = await visit(people.cheung, { card: people.cheung.card });
    await cheung.logInWithCard();
    lee = await visit(people.lee);
    await lee.setUp({ channel: "email", proof: await cheung.issueSecondHalf(people.lee, "smartcard") });
    await lee.logInWithOtp({ service: "reports" });
    await isTestOnly(lee);
  });

  test("session 1: the administrator sets up an app, logs in by OTP and sees who is not ready", async () => {
    await cheung.setUp({ channel: "app" });
    await cheung.logInWithOtp();
    await cheung.tab.goto("/dms/readiness");
    await cheung.tab.click('a[href="/dms/users?stage=no-email"]');
    await cheung.tab.shows("main table", people.ho.id);
  });

  test("session 2: the logins of session 1 have ended, and the landing page warns", async () => {
    await openSessionTwo(deployment);
    for (const visitor of [lau, cheung]) {
      await visitor.isLoggedOut();
      await isWarned(visitor);
    }
  });

  test("session 2: a user logs in by card at the secondary and changes the card's password", async () => {
    assert.equal(new URL(await chan.beginCardLogin()).origin, CARD_LISTENERS.west);
    await chan.tab.click("#card-link");
    await isTestOnly(chan);
    await chan.changePassword(people.chan.cardPassword, CHANGED);
    await isWarned(chan);
    await chan.logInWithCard(CHANGED);
  });

  test("session 2: a user and an administrator log in with session 1's 2FA and change their passwords", async () => {
    for (const visitor of [wong, cheung]) {
      await visitor.logInWithOtp();
      await visitor.changePassword(visitor.person.password, CHANGED);
      await visitor.logInWithOtp({ password: CHANGED });
      await isWarned(visitor);
    }
    await lee.logInWithOtp();
    await isTestOnly(lee);
  });

  test("session 2: a user replaces a lost app", async () => {
    firstApp = people.lau.app;
    await lau.logInWithOtp();
    await lau.replaceChannel({ method: "otp", channel: "app", why: "lost" });
    replacementApp = people.lau.app;
    await lau.logInWithOtp();
  });

  test("session 2: an administrator logs in by card and issues a code, with which a user sets up 2FA", async () => {
    mak = await visit(people.mak, { card: people.mak.card });
    await mak.logInWithCard();
    yip = await visit(people.yip);
    await yip.setUp({ channel: "email", proof: await mak.issueSecondHalf(people.yip, "smartcard") });
    await isWarned(yip);
    await yip.logInWithOtp();
  });

  test("session 2: an administrator suspends a user, who is logged out", async () => {
    ng = await visit(people.ng, { card: people.ng.card });
    await ng.logInWithCard();
    await cheung.openAction(people.ng, "suspend");
    await cheung.tab.submit({ reason: "has left the firm" });
    await cheung.tab.shows(".heading .tag", "Suspended");
    await ng.isLoggedOut();
  });

  test("rollover ends the logins of session 2, and the service stays closed until Monday", async () => {
    await rollOver(deployment, { repeat: [people.ng], waive: [people.lau] });
    await deployment.jumpTo("2023-06-11T12:00");
    await wong.isLoggedOut();
    await wong.tab.shows("#closed", "08:00");
    await isNotWarned(wong);
  });

  test("Monday: session 1's passwords work, and session 2's are gone", async () => {
    await deployment.jumpTo("2023-06-12T08:00");
    for (const visitor of [wong, cheung]) {
      await visitor.otpIsRejected({ password: CHANGED });
      await visitor.logInWithOtp();
      await isNotWarned(visitor);
      assert.equal(await visitor.tab.has("#function-status"), false);
    }
    await lee.logInWithOtp();
  });

  test("Monday: Friday's card password works, and session 2's is gone", async () => {
    await chan.cardIsRejected(CHANGED);
    await chan.logInWithCard();
  });

  test("Monday: the first app works, and its replacement is gone", async () => {
    await lau.otpIsRejected({ app: replacementApp });
    await lau.logInWithOtp({ app: firstApp });
  });

  test("Monday: 2FA that was set up in session 2 is gone", async () => {
    await mak.logInWithCard();
    await mak.tab.goto("/dms/users");
    await mak.tab.shows(`tr:has-text("${people.yip.id}")`, "Not set up yet");
    await mak.tab.shows(`tr:has-text("${people.lau.id}")`, "Set up");
  });

  test("Monday: the firm sees who completed session 2", async () => {
    await mak.tab.goto("/dms/audit");
    await mak.tab.click('a[href="/dms/audit/sessions"]');
    await mak.tab.click("tbody a");
    await mak.tab.shows(`tr:has-text("${people.lau.id}")`, "Completed");
  });

  test("Monday: the repeated suspension is in force", () => ng.cardIsRejected());
});
