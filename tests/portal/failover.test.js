// A running portal follows the primary through a switchover and a promotion.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { APPLICATION, CARD_LISTENERS } from "./support/deployment.js";
import { chan, wong } from "./support/people.js";
import { MONDAY, suite } from "./support/suite.js";

/** The exit code of a command that worked, but with a warning. */
const DONE_WITH_WARNING = 6;

suite("failover", MONDAY, ({ deployment, visit }) => {
  const changed = "changed after the switchover";
  let user, holder;

  async function logInWithCardAt(centre) {
    assert.equal(new URL(await holder.beginCardLogin()).origin, CARD_LISTENERS[centre]);
    await holder.tab.click("#card-link");
    await holder.isLoggedIn();
  }

  test("people log in at the primary", async () => {
    [user, holder] = [await visit(wong), await visit(chan, { card: chan.card })];
    await user.setUp({ channel: "email" });
    await user.logInWithOtp({ service: "reports" });
    await logInWithCardAt("east");
  });

  test("a switchover keeps a login, and one that is half done", async () => {
    const late = await visit(wong);
    await late.openLogin("otp");
    const code = await late.enterPassword();
    await deployment.switchOver("west");
    await late.tab.submit({ code });
    await late.isLoggedIn();
    await user.tab.goto(APPLICATION);
    await user.tab.shows("pre", wong.id);
  });

  test("the new primary takes cards, and its changes carry no warning", async () => {
    await logInWithCardAt("west");
    await user.changePassword(wong.password, changed);
    assert.equal(await user.tab.has("#secondary-banner"), false);
  });

  test("after switching back, the change is kept", async () => {
    await deployment.switchOver("east");
    await user.logInWithOtp({ password: changed, service: "reports" });
  });

  test("while the primary is lost, the portal says so and the application stays closed", async () => {
    await deployment.servers.east.kill();
    assert.equal((await user.tab.goto("/account")).status(), 503);
    await user.tab.shows("h1", "Service temporarily unavailable");
    assert.equal((await user.tab.page.goto(APPLICATION)).status(), 503);
  });

  test("after a promotion, everybody logs in again, and nothing is lost", async () => {
    const promote = ["centre", "promote", "--to", "west", "--confirm", "west", "--node", "2", "--reason", "east is lost"];
    await deployment.bothOperators([...promote, "--accept-loss=unknown", "--accept-split-brain"], [0, DONE_WITH_WARNING]);
    await user.isLoggedOut();
    await user.openLogin("otp");
    const code = await user.enterPassword({ password: changed });
    await user.tab.submit({ code });
    // With an unknown loss, codes pause for up to 37 seconds. The page says for how long.
    const wait = (await user.tab.text("#notice")).match(/Wait (\d+) second/);
    if (wait) {
      await pause(wait[1] * 1000);
      await user.tab.submit({ code });
    }
    await user.isLoggedIn();
    await logInWithCardAt("west");
  });
});
