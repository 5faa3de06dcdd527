// Unmodified OpenID Connect clients log in, refresh and log out. Three run the files of deploy/oidc.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { startGitea } from "./clients/gitea.js";
import { startAuthlib, startOpenidClient } from "./clients/libraries.js";
import { REFRESH_INTERVAL_MS, startApache, startOauth2Proxy, startSpring } from "./clients/shipped.js";
import { clientSuite, needs } from "./clients/suite.js";
import { PORTAL } from "./support/deployment.js";
import { ho, wong } from "./support/people.js";

const LIBRARIES = {
  "openid-client": (site) => startOpenidClient(site, "library"),
  "public openid-client": (site) => startOpenidClient(site, "public-library", ["--public"]),
  authlib: startAuthlib,
};
const SHIPPED = { apache: startApache, spring: startSpring, "oauth2-proxy": startOauth2Proxy };
const STARTERS = { ...LIBRARIES, ...SHIPPED };
const WITH_BACK_CHANNEL = ["apache", "spring"];

clientSuite("OpenID Connect clients", ({ site, visit }) => {
  const clients = {};
  let user, holder, subject;

  /** Declares a test for each of the clients. `%` in the title is its name. */
  function each(names, title, run) {
    for (const name of names) test(title.replace("%", name), needs(name), () => run(clients[name], name));
  }

  each(Object.keys(STARTERS), "% is registered and starts", async (_, name) => {
    // After a power cut, a shipped client may start before the portal, or before its name resolves.
    site.isPortalCutOff = name in SHIPPED;
    clients[name] = await STARTERS[name](site).finally(() => (site.isPortalCutOff = false));
    const role = { apache: "ledger/approver", spring: "payments/approver", "oauth2-proxy": "wiki/reader" }[name];
    if (role) await site.grantRole(wong, role);
  });

  each(Object.keys(STARTERS), "a person logs in at %, and logging out there ends the login", async (client) => {
    user = await visit(wong);
    const shown = await client.logIn(user);
    assert.equal(shown, (subject ??= shown));
    assert.ok(!subject.includes(wong.id), "`sub` is not opaque");
    await client.logOut(user);
    assert.ok(await client.needsLogin(user));
    await user.isLoggedOut();
  });

  test("one login opens every client, and the portal lists them", async () => {
    await clients["openid-client"].logIn(user);
    for (const client of Object.values(clients)) assert.equal(await client.opensFor(user), subject);
    await user.tab.goto("/account");
    for (const { origin } of Object.values(clients)) assert.ok(await user.tab.has(`main a[href="${origin}/"]`), origin);
  });

  test("the application behind Apache gets the claims, whatever the browser sends", needs("apache"), async () => {
    await user.tab.page.setExtraHTTPHeaders({ "x-claim-sub": "another", "x-claim-email": "another@harbour.example" });
    await clients.apache.opensFor(user);
    await user.tab.page.setExtraHTTPHeaders({});
    const headers = await clients.apache.headers(user.tab);
    const claims = ["sub", "name", "participant", "roles", "email"].map((claim) => headers[`x-claim-${claim}`]);
    assert.deepEqual(claims, [subject, "Wong Siu Ming", "C00001", "approver", undefined]);
  });

  test("a person without an e-mail address or a role logs in with a card", async () => {
    holder = await visit(ho, { card: ho.card });
    assert.notEqual(await clients["openid-client"].logIn(holder, "smartcard"), subject);
  });

  each(["apache", "spring"], "% opens its approvals page only for a role", async (client) => {
    for (const [visitor, status] of [[user, 200], [holder, 403]]) {
      await client.opensFor(visitor);
      assert.equal((await visitor.tab.goto(`${client.origin}/approvals`)).status(), status);
    }
  });

  test("the portal explains that the application behind oauth2-proxy needs a role", needs("oauth2-proxy"), async () => {
    await holder.tab.goto(clients["oauth2-proxy"].home);
    assert.equal(new URL(holder.tab.page.url()).origin, PORTAL);
    await holder.tab.shows("#refusal", "Wiki");
    await holder.tab.shows("#refusal", "You need a role in this application");
  });

  each(Object.keys(LIBRARIES), "% refreshes twice", async (client) => {
    await client.opensFor(user);
    for (let round = 0; round < 2; round++) {
      assert.equal(await site.tokenStatusAfter(() => user.tab.click("#refresh")), 200);
      assert.equal(await client.isShown(user.tab), subject);
    }
  });

  test("a minute passes", () => pause(REFRESH_INTERVAL_MS));

  each(Object.keys(SHIPPED), "% refreshes unnoticed", async (client) => {
    const status = await site.tokenStatusAfter(async () => {
      const response = await user.tab.goto(client.home);
      assert.equal(response.request().redirectedFrom(), null);
    });
    assert.equal(status, 200);
    assert.equal(await client.isShown(user.tab), subject);
  });

  test("the person logs out at one client", () => clients["openid-client"].logOut(user));

  each(WITH_BACK_CHANNEL, "the back channel logs the person out of %, and nobody else", async (client) => {
    await client.isLoggedOutByBackChannel(user);
    await client.opensFor(holder);
  });

  each(["public openid-client", "authlib"], "userinfo refuses the token of %", async (client) => assert.ok(await client.needsLogin(user)));

  // A session that has never been refreshed would last until its ID token expires.
  test("oauth2-proxy ends its session when the next refresh fails", needs("oauth2-proxy"), async () => {
    await pause(REFRESH_INTERVAL_MS);
    const status = await site.tokenStatusAfter(async () => assert.ok(await clients["oauth2-proxy"].needsLogin(user)));
    assert.equal(status, 400);
  });

  test("Gitea creates an account from the claims, and logs the person out of itself only", needs("gitea"), async () => {
    const gitea = await startGitea(site);
    const developer = await visit(wong, { scripts: true });
    assert.equal(await gitea.logIn(developer), wong.id);
    await developer.tab.goto(`${gitea.origin}/user/settings`);
    await developer.tab.shows("#signed-user-email", wong.email);
    await gitea.startLogout(developer.tab);
    await developer.tab.shows("#navbar", "Sign In");
    assert.equal(await gitea.opensFor(developer), wong.id);
  });
});
