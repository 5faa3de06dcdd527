// The operators' status page, with an operator's certificate in the browser's own handshake.

import assert from "node:assert/strict";
import { test } from "node:test";
import { STATUS } from "./support/deployment.js";
import { until } from "./support/process.js";
import { openSessionTwo, SESSION_ONE } from "./support/saturday.js";
import { MONDAY, suite } from "./support/suite.js";

async function openAs(visit, path) {
  return (await visit({}, { card: { pem: `${path}.pem`, pemKey: `${path}.key` } })).tab;
}

const reloadUntil = (tab, selector, text) =>
  until(`"${text}" on the status page`, async () => {
    await tab.goto(STATUS);
    return (await tab.text(selector)).includes(text);
  });

suite("the status page", SESSION_ONE, ({ deployment, visit }) => {
  let tab;

  test("an operator sees both centres and the timetable", async () => {
    await deployment.addStatusPage();
    tab = await openAs(visit, `${deployment.cluster}/operators/alice`);
    await reloadUntil(tab, "#promotion", "Possible");
    await tab.shows(".centres", "west");
    await tab.shows("#timetable", "S2-2023-06-10");
  });

  test("a script's certificate is refused", async () => {
    const script = await openAs(visit, `${deployment.cluster}/scripts/status`);
    assert.equal((await script.goto(STATUS)).status(), 403);
    assert.equal(await script.has(".centres"), false);
  });

  test("it draws the branch of a session at the secondary", async () => {
    await openSessionTwo(deployment);
    await reloadUntil(tab, "#branch", "S2-2023-06-10");
  });

  test("it keeps working while the primary is down", async () => {
    await deployment.servers.east.kill();
    await reloadUntil(tab, ".centres", "Unreachable");
    assert.equal(await tab.has("#outage"), false, "the secondary still serves its session");
  });
});

suite("the status page in an outage", MONDAY, ({ deployment, visit }) => {
  test("it says that people cannot log in, and names the command and the runbook", async () => {
    await deployment.addStatusPage();
    const tab = await openAs(visit, `${deployment.cluster}/operators/alice`);
    await reloadUntil(tab, "#session .tag.good", "Open");
    assert.equal(await tab.has("#outage"), false);

    await deployment.servers.east.kill();
    await reloadUntil(tab, "#verdict h2", "People cannot log in");
    await tab.shows("#outage", "tidemark centre promote --to west");
    await tab.shows("#outage", "docs/runbooks/promotion.md");
    await tab.shows("#session", "Due, not served");
    assert.equal(await tab.has("#session .good, #timetable .good"), false);
  });
});
