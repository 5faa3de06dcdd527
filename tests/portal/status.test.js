// The operators' status page, with an operator's certificate in the browser's own handshake.

import assert from "node:assert/strict";
import { test } from "node:test";
import { DESKTOP } from "./support/accessibility.js";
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
    await tab.shows("#picture", "west");
    await tab.shows("#timetable", "S2-2023-06-10");
  });

  test("the picture and the first answer are on the first screen", async () => {
    for (const size of [{ width: 360, height: 640 }, DESKTOP]) {
      await tab.page.setViewportSize(size);
      const [picture, answer] = await Promise.all(["#picture", "#login"].map((id) => tab.page.locator(id).boundingBox()));
      assert.ok(picture.y + picture.height <= answer.y, "the picture comes first");
      assert.ok(answer.y + answer.height <= size.height, `the answer ends at ${answer.y + answer.height} px`);
    }
  });

  test("a script's certificate is refused", async () => {
    const script = await openAs(visit, `${deployment.cluster}/scripts/status`);
    assert.equal((await script.goto(STATUS)).status(), 403);
    assert.equal(await script.has("#picture, .centres"), false);
  });

  test("it draws the branch of a session at the secondary", async () => {
    await openSessionTwo(deployment);
    await reloadUntil(tab, "#branch", "S2-2023-06-10");
  });

  test("it keeps working while the primary is down", async () => {
    await deployment.servers.east.kill();
    await reloadUntil(tab, "#picture", "Unreachable");
    assert.equal(await tab.has("#outage"), false, "the secondary still serves its session");
  });
});

suite("the status page in an outage", MONDAY, ({ deployment, visit }) => {
  let tab;

  test("it says that people cannot log in, and names the command and the runbook", async () => {
    await deployment.addStatusPage();
    tab = await openAs(visit, `${deployment.cluster}/operators/alice`);
    await reloadUntil(tab, "#session .tag.good", "Open");
    assert.equal(await tab.has("#outage"), false);

    await deployment.servers.east.kill();
    await reloadUntil(tab, "#verdict h2", "People cannot log in");
    await tab.shows("#outage", "tidemark centre promote --to west");
    await tab.shows("#outage", "docs/runbooks/promotion.md");
    await tab.shows("#session", "Due, not served");
    assert.equal(await tab.has("#session .good, #timetable .good"), false);
  });

  test("one click selects the command, and the link opens its runbook", async () => {
    await tab.page.click("#next .command");
    assert.match(await tab.page.evaluate(() => getSelection().toString()), /^tidemark centre promote --to west/);
    await tab.click("#next a");
    await tab.shows(".runbook", "tidemark centre promote");
  });

  test("a takeover's outage is visible in the timeline of a phone", async () => {
    await tab.goto(STATUS);
    const [, ...words] = (await tab.text("#next .command")).match(/"[^"]*"|\S+/g).map((word) => word.replaceAll('"', ""));
    await deployment.bothOperators(words, [0, 6]);
    await reloadUntil(tab, "#history", "Takeover");
    await tab.page.setViewportSize({ width: 360, height: 640 });
    const { width } = await tab.page.locator("#timeline rect.down").first().boundingBox();
    assert.ok(width >= 4, `the mark is ${width} px wide`);
  });

  test("without any node, it returns 503 and the first steps", async () => {
    await deployment.servers.west.kill();
    assert.equal((await tab.goto(STATUS)).status(), 503);
    await tab.shows("#unreadable", "tidemark status");
  });
});
