// The operators' status page, with an operator's certificate in the browser's own handshake.

import assert from "node:assert/strict";
import { test } from "node:test";
import { STATUS } from "./support/deployment.js";
import { until } from "./support/process.js";
import { openSessionTwo, SESSION_ONE } from "./support/saturday.js";
import { suite } from "./support/suite.js";

suite("the status page", SESSION_ONE, ({ deployment, visit }) => {
  let tab;

  async function openAs(identity) {
    const path = `${deployment.cluster}/${identity}`;
    return (await visit({}, { card: { pem: `${path}.pem`, pemKey: `${path}.key` } })).tab;
  }

  const reloadUntil = (selector, text) =>
    until(`"${text}" on the status page`, async () => {
      await tab.goto(STATUS);
      return (await tab.text(selector)).includes(text);
    });

  test("an operator sees both centres and the timetable", async () => {
    await deployment.addStatusPage();
    tab = await openAs("operators/alice");
    await reloadUntil("#promotion", "Possible");
    await tab.shows(".centres", "west");
    await tab.shows("#timetable", "S2-2023-06-10");
  });

  test("a script's certificate is refused", async () => {
    const script = await openAs("scripts/status");
    assert.equal((await script.goto(STATUS)).status(), 403);
    assert.equal(await script.has(".centres"), false);
  });

  test("it draws the branch of a session at the secondary", async () => {
    await openSessionTwo(deployment);
    await reloadUntil("#branch", "S2-2023-06-10");
  });

  test("it keeps working while the primary is down", async () => {
    await deployment.servers.east.kill();
    await reloadUntil(".centres", "Unreachable");
  });
});
