// Unmodified oidc-client-ts and git-credential-oauth call a Spring resource server, through a drill and the loss of the primary.

import assert from "node:assert/strict";
import { before, describe, test } from "node:test";
import { configureGit, startApi, startPage } from "./clients/api.js";
import { clientSuite, needs } from "./clients/suite.js";
import { PORTAL } from "./support/deployment.js";
import { Drill } from "./support/drill.js";
import { wong } from "./support/people.js";
import { until } from "./support/process.js";

describe("An API and its clients", needs("spring-api", "git-oauth"), () => {
  clientSuite("through a drill and a takeover", ({ deployment, site, visit }) => {
    const drill = new Drill(deployment);
    let api, desk, git, user, subject, tokens;
    before(() => deployment.addWitness());

    async function bothReachTheApi({ isDrill }) {
      tokens = { desk: (await desk.refresh(user)).access_token, git: await git(user) };
      for (const [client, token] of Object.entries(tokens)) {
        const { status, sub, aud, client_id, roles, carry_forward } = await api(token);
        assert.deepEqual([status, sub, aud, client_id, roles, carry_forward], [200, subject, ["orders"], client, ["dealer"], !isDrill]);
      }
    }

    async function oldTokensEndAndNewOnesWork({ isDrill }) {
      const tab = await user.tab.newTab();
      await until("the portal to follow the session", async () => {
        await tab.page.goto(PORTAL);
        return (await tab.has(".menu a")) && !(await tab.has("#closed, #interrupted")) && (await tab.has("#secondary-banner")) === isDrill;
      });
      await tab.page.close();
      for (const token of Object.values(tokens)) assert.equal((await api(token)).status, 401);
      assert.equal(await desk.refresh(user), "invalid_grant");
      await desk.logIn(user);
      await bothReachTheApi({ isDrill });
    }

    test("the API accepts access tokens once the person has its role, and never a refresh token", async () => {
      api = await startApi(site);
      [desk, git] = [await startPage(site), await configureGit(site)];
      await site.grantRole(wong, "desk/viewer");
      user = await visit(wong, { scripts: true });
      const first = await desk.logIn(user);
      subject = first.profile.sub;
      assert.equal((await api(first.access_token)).status, 401);
      await site.grantRole(wong, "orders/dealer");
      assert.equal((await api(first.refresh_token)).status, 401);
      await bothReachTheApi({ isDrill: false });
    });

    test("a form_post response reaches the client, with and without scripts", async () => {
      const request = { client_id: "desk", redirect_uri: `${desk.origin}/`, response_type: "code", response_mode: "form_post", scope: "openid" };
      const url = `${PORTAL}/oauth2/authorize?${new URLSearchParams(request)}&code_challenge_method=S256&code_challenge=${"A".repeat(43)}`;
      for (const scripts of [true, false]) {
        const { tab } = await visit(wong, { scripts });
        await tab.context.addCookies(await user.tab.context.cookies());
        if (scripts) await tab.page.goto(url, { waitUntil: "commit" });
        else await tab.goto(url).then(() => tab.click("#return"));
        await tab.page.waitForURL(request.redirect_uri);
        assert.match(await tab.text("pre"), /^code=.+&iss=/);
      }
    });

    test("a silent form_post response reaches the client in a frame, which another site gives no cookies", async () => {
      const request = { client_id: "desk", redirect_uri: `${desk.origin}/`, response_type: "code", response_mode: "form_post", scope: "openid", prompt: "none" };
      const url = `${PORTAL}/oauth2/authorize?${new URLSearchParams(request)}&code_challenge_method=S256&code_challenge=${"A".repeat(43)}`;
      const { page } = await user.tab.newTab();
      await page.goto(desk.origin);
      const posted = page.waitForRequest((sent) => sent.url() === request.redirect_uri && sent.method() === "POST");
      await page.evaluate((src) => document.body.append(Object.assign(document.createElement("iframe"), { src })), url);
      assert.match((await posted).postData(), /^error=login_required&/);
      await page.close();
    });

    test("in a drill", async () => {
      await drill.open();
      await oldTokensEndAndNewOnesWork({ isDrill: true });
    });

    test("after its rollover", async () => {
      await drill.close();
      await drill.finish();
      await oldTokensEndAndNewOnesWork({ isDrill: false });
    });

    test("after an automatic takeover, the old tokens work and nobody logs in again", async () => {
      const { sid } = (await desk.refresh(user)).profile;
      await bothReachTheApi({ isDrill: false });
      await deployment.losePrimary();
      for (const token of Object.values(tokens)) await until("the API to accept an old token", async () => (await api(token)).status === 200);
      await bothReachTheApi({ isDrill: false });
      assert.ok(sid);
      assert.equal((await desk.refresh(user)).profile.sid, sid);
    });
  });
});
