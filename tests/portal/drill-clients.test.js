// An unmodified Apache logs a person in during a drill, the drill's end logs them out, and the evidence
// shows that. A switchover then goes unnoticed.

import assert from "node:assert/strict";
import { createServer } from "node:net";
import { describe, test } from "node:test";
import { setTimeout as pause } from "node:timers/promises";
import { startOpenidClient } from "./clients/libraries.js";
import { REFRESH_INTERVAL_MS, startApache } from "./clients/shipped.js";
import { clientSuite, needs } from "./clients/suite.js";
import { HOST } from "./support/deployment.js";
import { Drill } from "./support/drill.js";
import { wong } from "./support/people.js";
import { until } from "./support/process.js";

describe("Apache", needs("apache"), () => {
  clientSuite("through a drill and a switchover", ({ deployment, site, visit }) => {
    const drill = new Drill(deployment);
    let apache, unprepared, unreachable, user, subject, evidence;

    const claim = async (name) => (await apache.headers(user.tab))[`x-claim-${name}`];

    /** The portal takes a moment to follow a change of session. */
    function portalServes({ isDrill }) {
      return until("the portal to follow the session", async () => {
        await user.tab.goto("/");
        return (await user.tab.has(".menu a")) && !(await user.tab.has("#closed, #interrupted")) && (await user.tab.has("#secondary-banner")) === isDrill;
      });
    }

    test("a person logs in to Apache at the primary", async () => {
      const deadPort = await site.listen(createServer((socket) => socket.destroy()));
      apache = await startApache(site, ["--allow-drills"]);
      unprepared = await startOpenidClient(site, "unprepared");
      unreachable = await startOpenidClient(site, "unreachable", ["--allow-drills", "--backchannel-logout-uri", `http://${HOST}:${deadPort}/`]);
      user = await visit(wong);
      subject = await apache.logIn(user);
      assert.equal(await claim("carry_forward"), "1");
    });

    test("the drill's boundary logs them out of Apache", async () => {
      await drill.open();
      await portalServes({ isDrill: true });
      await apache.isLoggedOutByBackChannel(user);
    });

    test("they log in to Apache during the drill, and the claims show that it is one", async () => {
      assert.equal(await apache.logIn(user), subject);
      assert.deepEqual([await claim("carry_forward"), await claim("business_functions_open")], ["0", "0"]);
      assert.equal(await unreachable.opensFor(user), subject);
    });

    test("a client that has not opted in gets a clear page", async () => {
      await user.tab.goto(unprepared.home);
      await user.tab.shows("#refusal", "unprepared");
      await user.tab.shows("#refusal h1", "This application is not available in this session");
    });

    test("the drill's end logs them out of Apache, before any token expires", async () => {
      assert.equal(await apache.opensFor(user), subject);
      const expiry = Number(await claim("exp"));
      await drill.close();
      evidence = await drill.finish();
      await portalServes({ isDrill: false });
      await apache.isLoggedOutByBackChannel(user);
      assert.ok(Date.now() / 1000 < expiry);
    });

    test("the signed evidence shows that Apache confirmed, and names the client that did not", () => {
      const counts = evidence.report.logouts.map(({ client, ended, confirmed }) => [client, ended, confirmed]);
      assert.deepEqual(counts, [["ledger", 1, 1], ["unreachable", 1, 0]]);
      assert.match(evidence.text, /Not every logout was confirmed by: unreachable\./);
    });

    test("they log in again, for real, and every client admits them", async () => {
      assert.equal(await apache.logIn(user), subject);
      assert.deepEqual([await claim("carry_forward"), await claim("business_functions_open")], ["1", "1"]);
      assert.equal(await unprepared.opensFor(user), subject);
    });

    test("a switchover keeps the keys, Apache's session and the tokens", async () => {
      await apache.opensFor(user);
      const [keys, sid] = [await site.keys(), await claim("sid")];
      assert.ok(sid);
      await deployment.switchOver("west");
      await pause(REFRESH_INTERVAL_MS);
      const status = await site.tokenStatusAfter(async () => assert.equal((await user.tab.goto(apache.home)).request().redirectedFrom(), null));
      assert.deepEqual([status, await apache.isShown(user.tab), await claim("sid")], [200, subject, sid]);
      assert.deepEqual(await site.keys(), keys);
      assert.equal((await user.tab.goto(unprepared.home)).request().redirectedFrom(), null);
      assert.equal(await unprepared.isShown(user.tab), subject);
    });

    test("the new primary delivers the logout", async () => {
      await unprepared.logOut(user);
      await apache.isLoggedOutByBackChannel(user);
    });
  });
});
