// An application behind the nginx configuration of deploy/portal.

import assert from "node:assert/strict";
import { test } from "node:test";
import { APPLICATION, PORTAL } from "./support/deployment.js";
import { wong } from "./support/people.js";
import { MONDAY, suite } from "./support/suite.js";

suite("forward-auth", MONDAY, ({ visit }) => {
  const report = "/reports/june?day=12&format=a%20b";
  let user;

  /** Returns the request as the application received it. */
  async function received() {
    assert.equal(new URL(user.tab.page.url()).origin, APPLICATION);
    return JSON.parse(await user.tab.text("pre"));
  }

  async function isSentToLogIn() {
    await user.tab.goto(APPLICATION + report);
    assert.equal(new URL(user.tab.page.url()).origin, PORTAL);
    await user.tab.shows("h1", "Log in");
  }

  test("a person is sent to log in, and then back to the page they asked for", async () => {
    user = await visit(wong, { card: wong.card });
    await user.setUp({ channel: "email" });
    await isSentToLogIn();
    await user.tab.click('.menu a[href*="otp-reports"]');
    await user.tab.submit({ code: await user.enterPassword() });
    assert.equal((await received()).url, report);
  });

  test("the application gets the identity and its own cookies, whatever the browser claims", async () => {
    await user.tab.page.setExtraHTTPHeaders({ "x-tidemark-user": "C00001A1", "x-tidemark-method": "smartcard" });
    await user.tab.goto(APPLICATION);
    await user.tab.page.setExtraHTTPHeaders({});
    const { headers } = await received();
    assert.deepEqual(Object.fromEntries(Object.entries(headers).filter(([name]) => /^x-tidemark|^cookie/.test(name))), {
      "x-tidemark-user": wong.id,
      "x-tidemark-participant": "C00001",
      "x-tidemark-scopes": "overnight-report-download",
      "x-tidemark-method": "otp",
      "x-tidemark-carry-forward": "true",
      "x-tidemark-logout": `${PORTAL}/logout?next=${encodeURIComponent(`${APPLICATION}/`)}`,
      cookie: "theme=dark",
    });
  });

  test("the browser cannot call the endpoint itself", async () => {
    assert.equal((await user.tab.page.goto(`${PORTAL}/forward-auth/reports`)).status(), 404);
  });

  test("logging out closes the application", async () => {
    await user.tab.goto("/account");
    await user.logOut();
    await isSentToLogIn();
  });

  test("a login without the application's scope does not open it", async () => {
    await user.logInWithOtp({ service: "online" });
    await isSentToLogIn();
  });

  test("a card login also returns to the page", async () => {
    await user.tab.click('.menu a[href*="smartcard"]');
    await user.tab.submit({ user_id: wong.id, password: wong.cardPassword });
    await user.tab.click("#card-link");
    const { url, headers } = await received();
    assert.deepEqual([url, headers["x-tidemark-method"]], [report, "smartcard"]);
  });

  test("a destination that is not an application is ignored", async () => {
    await user.tab.goto(`/login?option=ccms-otp-reports&next=${encodeURIComponent("https://elsewhere.invalid/")}`);
    await user.tab.submit({ code: await user.enterPassword() });
    assert.equal(user.tab.page.url(), `${PORTAL}/account`);
  });
});
