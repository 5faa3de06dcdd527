// The short form for the gate: one pass over each part of the deployment, at both centres.

import assert from "node:assert/strict";
import { test } from "node:test";
import { APPLICATION } from "./support/deployment.js";
import { assertNoHeaderCanBeClaimed } from "./support/headers.js";
import { cheung, wong } from "./support/people.js";
import { openSessionTwo, rollOver, SESSION_ONE } from "./support/saturday.js";
import { MONDAY, suite } from "./support/suite.js";

suite("the portal in short", SESSION_ONE, ({ deployment, visit }) => {
  const changed = "harbour lights at dawn";
  let user;

  test("an administrator logs in with a card and sees the firm's users", async () => {
    const admin = await visit(cheung, { card: cheung.card });
    await admin.logInWithCard();
    await admin.tab.goto("/dms/users");
    await admin.tab.shows("main table", wong.id);
  });

  test("a user sets up an authenticator app", async () => {
    user = await visit(wong);
    await user.setUp({ channel: "app" });
  });

  test("at the secondary, the user logs in and changes the password under a warning", async () => {
    await openSessionTwo(deployment);
    await user.logInWithOtp();
    await user.tab.shows("#function-status", "Function not available");
    await user.changePassword(wong.password, changed);
    await user.tab.shows("#secondary-banner", "will not be carried forward");
  });

  test("after rollover, only the earlier password opens the protected application", async () => {
    await rollOver(deployment);
    await deployment.jumpTo(MONDAY);
    await user.otpIsRejected({ password: changed });
    await user.tab.goto(`${APPLICATION}/report`);
    await user.tab.click('.menu a[href*="otp-reports"]');
    await user.tab.submit({ code: await user.enterPassword() });
    assert.equal(JSON.parse(await user.tab.text("pre")).headers["x-tidemark-user"], wong.id);
  });

  test("a browser can send no X-Tidemark- header to the application", () => assertNoHeaderCanBeClaimed(user.tab));
});
