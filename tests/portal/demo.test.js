// A newcomer's walk through `tidemark demo --serve`, with an authenticator app on the real clock.

import { test } from "node:test";
import { Demo } from "./support/demo.js";
import { chan, wong } from "./support/people.js";
import { suite } from "./support/suite.js";

function declare({ deployment, visit }) {
  const changed = "seventeen paper boats";
  let user, guide;

  async function advanceTo(step) {
    await guide.goto("/demo");
    await guide.submit();
    await guide.shows(`#step-${step}`, `${step}`);
    await guide.page.waitForSelector("#wait", { state: "detached" });
  }

  test("a person sets up an app, and finds the mail on the demo page", async () => {
    user = await visit(chan);
    await user.setUp({ channel: "app" });
    guide = await user.tab.newTab();
    await guide.goto("/demo");
    await guide.shows("#mailbox", chan.email);
  });

  test("a sample card logs in", async () => {
    const holder = await visit(wong, { card: deployment.cardOf(wong) });
    await holder.logInWithCard();
  });

  test("at the secondary, the app's code works and the password is changed", async () => {
    await advanceTo(2);
    await user.logInWithOtp();
    await user.changePassword(chan.password, changed);
    await user.tab.shows("#secondary-banner", "will not be carried forward");
  });

  test("on the next business day, only the earlier password works", async () => {
    await advanceTo(3);
    await user.otpIsRejected({ password: changed });
    await user.logInWithOtp();
  });
}

suite("the served demo", undefined, declare, new Demo());
