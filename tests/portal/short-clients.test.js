// The gate's two OpenID Connect clients. clients.test.js has all of them.

import assert from "node:assert/strict";
import { test } from "node:test";
import { startOpenidClient } from "./clients/libraries.js";
import { startApache } from "./clients/shipped.js";
import { clientSuite, needs } from "./clients/suite.js";
import { wong } from "./support/people.js";

clientSuite("OpenID Connect clients in short", ({ site, visit }) => {
  let user, library, apache, subject;

  test("a person logs in to openid-client, which refreshes its tokens", async () => {
    [library, user] = await Promise.all([startOpenidClient(site, "library"), visit(wong)]);
    subject = await library.logIn(user);
    await user.tab.shows("#name", "Wong Siu Ming");
    assert.equal(await site.tokenStatusAfter(() => user.tab.click("#refresh")), 200);
    assert.equal(await library.isShown(user.tab), subject);
  });

  test("the same login opens Apache", needs("apache"), async () => {
    apache = await startApache(site);
    assert.equal(await apache.opensFor(user), subject);
  });

  test("logging out at openid-client ends the login", async () => {
    await library.logOut(user);
    assert.ok(await library.needsLogin(user));
  });

  test("it also ends Apache's session", needs("apache"), () => apache.isLoggedOutByBackChannel(user));
});
