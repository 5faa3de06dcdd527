// The job that the console is designed for: two administrators of a firm with 2,000 users register
// 300 missing addresses, and chase everybody else who has not set up 2FA.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { cheung, sit } from "./support/people.js";
import { MONDAY, suite } from "./support/suite.js";

const USERS = 2000;
const WITHOUT_ADDRESS = 300;
const PAGE_LOADS_MAX = 15;
const userId = (number) => `C00001M${String(number).padStart(4, "0")}`;

suite("a migration", MONDAY, ({ deployment, visit }) => {
  let maker, checker;
  let pageLoads = 0;

  test("both administrators log in to a firm with 2,000 more users", async () => {
    const rows = Array.from({ length: USERS }, (_, number) => {
      const email = number < WITHOUT_ADDRESS ? "" : `${userId(number)}@harbour.example`;
      return `C00001,${userId(number)},user,Person ${number},${email}\n`;
    });
    writeFileSync(`${deployment.folder}/firm.csv`, `participant,id,class,name,email\n${rows.join("")}`);
    await deployment.bothOperators(["account", "import", `${deployment.folder}/firm.csv`]);
    [maker, checker] = [await visit(cheung, { card: cheung.card }), await visit(sit)];
    await maker.logInWithCard();
    await checker.setUp({ channel: "email" });
    await checker.logInWithOtp();
    for (const { tab } of [maker, checker]) tab.page.on("load", () => void (pageLoads += 1));
  });

  test("the maker downloads the people without an address, and reminds the others", async () => {
    const { tab } = maker;
    await tab.click('.sections a[href="/dms/readiness"]');
    const [download] = await Promise.all([tab.page.waitForEvent("download"), tab.page.click('a[href="/dms/missing-email.csv"]')]);
    const lines = readFileSync(await download.path(), "utf8").trim().split(/\r?\n/);
    const filled = lines.map((line) => line.replace(/^("(C00001M\d+)","[^"]*",)""/, "$1$2@new.example"));
    writeFileSync(`${deployment.folder}/addresses.csv`, filled.join("\r\n"));
    await tab.click("#remind");
    await tab.shows("#notice", "1,70");
  });

  test("the maker uploads the addresses", async () => {
    const { tab } = maker;
    await tab.click('main a[href="/dms/requests/upload"]');
    await tab.page.setInputFiles("#file", `${deployment.folder}/addresses.csv`);
    await tab.submit({ reason: "addresses from the staff directory" });
    await tab.shows("#summary", `Ready to submit: ${WITHOUT_ADDRESS}. Left out because of a problem: 0.`);
    await tab.submit();
    await tab.shows("#notice", "waiting for another administrator");
  });

  test("the checker approves them all with one mailed code", async () => {
    const { tab } = checker;
    await tab.click('.sections a[href="/dms/requests"]');
    await tab.shows("#waiting-requests", `${WITHOUT_ADDRESS}`);
    await tab.click("tbody a");
    assert.equal(await tab.page.locator("tbody tr").count(), WITHOUT_ADDRESS);
    await checker.stepUp("otp", 'button[value="approve"]');
    await tab.shows("#notice", `approved and carried out: ${WITHOUT_ADDRESS}`);
  });

  test("that took at most 15 page loads, and the addresses are registered", async (t) => {
    t.diagnostic(`${pageLoads} page loads`);
    assert.ok(pageLoads > 0 && pageLoads <= PAGE_LOADS_MAX, `${pageLoads} page loads`);
    for (const number of [0, WITHOUT_ADDRESS - 1]) {
      await maker.tab.goto(`/dms/users/${userId(number)}`);
      await maker.tab.shows("main", `${userId(number)}@new.example`);
    }
  });
});
