// A firm's access review, without JavaScript: removals, the submission and one approval.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { test } from "node:test";
import { cheung, sit } from "./support/people.js";
import { MONDAY, suite } from "./support/suite.js";

/** Enough for a list that scrolls. The accessibility check of a longer one takes minutes. */
const PEOPLE = 40;
const GIVEN = ["Ann", "Ben", "Carmen", "David", "Elsa", "Felix", "Grace", "Henry", "Ivy", "Jason"];
const FAMILY = ["Au", "Chow", "Fung", "Ip", "Kwok", "Leung", "Ma", "Poon", "Siu", "Tsang", "Yeung"];
const id = (number) => `P${`${number}`.padStart(3, "0")}`;

suite("the access review", MONDAY, ({ deployment, visit }) => {
  let maker, checker;

  const tick = (number) => maker.tab.page.check(`#account-${id(number)} input`);
  const isInView = ({ page }, selector) =>
    page.locator(selector).evaluate((element) => {
      const { top, bottom } = element.getBoundingClientRect();
      return top >= 0 && bottom <= innerHeight;
    });

  test("the list has the firm's people, and its due date", async () => {
    await deployment.bothOperators(["application", "register", "ccms", "--role", "clerk", "--role", "dealer", "--reason", "test"]);
    const [people, policy] = ["people.csv", "policy.toml"].map((name) => `${deployment.folder}/${name}`);
    const row = (_, n) => `C00001,${id(n)},user,${GIVEN[n % GIVEN.length]} ${FAMILY[n % FAMILY.length]},ccms/clerk${n % 3 ? "" : " ccms/dealer"}`;
    writeFileSync(people, ["participant,id,class,name,roles", ...Array.from({ length: PEOPLE }, row)].join("\n"));
    await deployment.bothOperators(["account", "import", people]);
    const { stdout } = await deployment.tidemark(["policy", "show"]);
    writeFileSync(policy, `access_review_days = 92\n${stdout}`);
    await deployment.bothOperators(["policy", "set", policy, "--reason", "test"]);

    [maker, checker] = [await visit(cheung, { card: cheung.card }), await visit(sit, { card: sit.card })];
    await maker.logInWithCard();
    await checker.logInWithCard();
    await maker.tab.click('.sections a[href="/dms/access-review"]');
    await maker.tab.shows("#progress", "Due by 2023-09-12");
    await maker.tab.shows(`#account-${id(PEOPLE - 1)}`, "ccms/clerk");
  });

  test("a removal from one row returns to that row, with the actions still in view", async () => {
    const { tab } = maker;
    await tab.click(`#account-${id(30)} a[href*="dealer"]`);
    await tab.shows("h1", "Remove ccms/dealer from this account?");
    await tab.submit({ reason: "moved desk" });
    await tab.shows(`#account-${id(30)}`, "ccms/dealer: moved desk");
    assert.ok(await isInView(tab, `#account-${id(30)}`));
    assert.ok(await isInView(tab, ".review-bar"));
  });

  test("with JavaScript, the selection outlasts a row's link", async () => {
    const scripted = await visit(cheung, { card: cheung.card, scripts: true, audited: false });
    await scripted.logInWithCard();
    const { tab } = scripted;
    await tab.click('.sections a[href="/dms/access-review"]');
    await tab.page.check(`#account-${id(1)} input`);
    await tab.click(`#account-${id(33)} a[href*="dealer"]`);
    await tab.click('.actions a[href*="access-review"]');
    await tab.page.waitForSelector(`#account-${id(1)} input:checked`);
    assert.equal(await tab.page.locator("input.select:checked").count(), 1);
  });

  test("a selection loses a role, and another is suspended", async () => {
    const { tab } = maker;
    for (const number of [3, 4, 6, 39]) await tick(number);
    await tab.click('button[value="role"]');
    await tab.shows("#notice", "Choose the role");
    await tab.page.selectOption('select[name="role"]', "ccms/dealer");
    // The selection outlasts the error.
    await tab.click('button[value="role"]');
    await tab.shows("h1", "from 3 accounts");
    await tab.submit();
    await tab.shows("#notice", "Accounts changed: 3");
    for (const number of [10, 11]) await tick(number);
    await tab.click('button[value="suspend"]');
    await tab.submit();
    await tab.shows(`#account-${id(11)}`, "Suspended: Access review");
  });

  test("one step-up confirms the rest, and names the account that changed meanwhile", async () => {
    await maker.tab.click('button[value="all"]');
    await maker.tab.shows("#progress", "To review: 0.");
    await checker.tab.goto("/dms/access-review");
    await checker.tab.click("#batches a");
    await checker.tab.shows("main tbody tr >> nth=0", "Removed ccms/dealer");
    await deployment.tidemark(["account", "suspend", id(17), "--reason", "test"]);
    await checker.stepUp("smartcard", 'button[value="approve"]');
    await checker.tab.shows("#left-out", id(17));
    await checker.tab.goto("/dms/access-review");
    await checker.tab.shows("#progress", "To review: 1. Waiting for approval: 0.");
    const { stdout } = await deployment.tidemark(["account", "reviews", "--output", "json"]);
    assert.deepEqual(JSON.parse(stdout).acts.map((act) => act.account.split("/").pop()), [id(17)]);
  });
});
