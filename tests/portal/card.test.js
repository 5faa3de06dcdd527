// Smartcards in Chromium's own TLS handshake with the node's card listener.

import assert from "node:assert/strict";
import { appendFileSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { makeCardHierarchy } from "./support/certificates.js";
import { CARD_LISTENERS, PORTAL } from "./support/deployment.js";
import { chan, cheung, lee, wong } from "./support/people.js";
import { Server } from "./support/process.js";
import { MONDAY, suite } from "./support/suite.js";

suite("smartcards", MONDAY, ({ deployment, visit }) => {
  let holder;
  let returnUrl;

  /** Runs `action`, and returns the URL with which the card listener sent the browser back. */
  async function returnUrlOf(action) {
    const returned = holder.tab.page.waitForRequest((request) => request.url().startsWith(`${PORTAL}/card/return`));
    return (await Promise.all([returned, action()]))[0].url();
  }

  test("a user logs in with a card", async () => {
    holder = await visit(chan, { card: chan.card });
    assert.equal(new URL(await holder.beginCardLogin()).origin, CARD_LISTENERS.east);
    returnUrl = await returnUrlOf(() => holder.tab.click("#card-link"));
    await holder.isLoggedIn();
    await holder.tab.shows(".facts", "Smartcard");
    assert.equal(holder.tab.page.url(), `${PORTAL}/account`);
  });

  test("a proof appears in no log, and does not work a second time", async () => {
    const proof = new URL(returnUrl).searchParams.get("proof");
    for (const log of ["access", "nginx", "portal", "east"]) {
      assert.ok(!readFileSync(`${deployment.folder}/${log}.log`, "utf8").includes(proof), `${log}.log has the proof`);
    }
    await holder.logOut();
    await holder.tab.goto(returnUrl);
    await holder.isLoggedOut();
  });

  test("a card with a wrong password is rejected", () => holder.cardIsRejected("not the password"));

  test("a card does not log another person in, even with that person's password", async () => {
    await holder.openLogin("smartcard");
    await holder.tab.submit({ user_id: wong.id, password: wong.cardPassword });
    await holder.tab.click("#card-link");
    await holder.tab.shows("#notice", "were not accepted");
    await holder.isLoggedOut();
  });

  test("a forwarded card link logs nobody in", async () => {
    // The sender knows the password, but has no card.
    const sender = await visit(chan);
    const link = await sender.beginCardLogin();
    await returnUrlOf(() => holder.tab.goto(link));
    await holder.tab.shows("#notice", "Please start again");
    await holder.isLoggedOut();

    await sender.tab.navigate(() => sender.tab.page.reload());
    await sender.tab.shows("h1", "Present your smartcard");
    await sender.isLoggedOut();
  });

  test("a browser without a card gets an explanation in the portal, and can try again", async () => {
    const visitor = await visit(chan);
    const { tab } = visitor;
    await visitor.tryCard();
    await tab.shows("#notice", "did not present a smartcard");
    assert.equal(new URL(tab.page.url()).origin, PORTAL);
    await tab.shows("h1", "Present your smartcard");
  });

  test("a card is the second proof for 2FA set-up", async () => {
    await holder.setUp({ channel: "app", proof: "card" });
    await holder.logInWithOtp();
  });

  test("a user confirms a change of authenticator with the card", async () => {
    await holder.logInWithCard();
    await holder.replaceChannel({ method: "smartcard", channel: "email" });
    await holder.logInWithOtp();
  });

  test("an administrator with an RSA card logs in and confirms the issue of a code", async () => {
    const admin = await visit(cheung, { card: cheung.card });
    await admin.logInWithCard();
    const proof = await admin.issueSecondHalf(lee, "smartcard");
    await (await visit(lee)).setUp({ channel: "email", proof });
  });

  test("a card that is not valid at the cluster's time gets a page with the reason", async () => {
    const early = await visit(wong, { card: { ...wong.card, validFrom: "20240101000000Z" } });
    await early.tryCard();
    await early.tab.shows("#notice", "has expired or is not valid yet");
    await early.tab.shows("#notice", "close and reopen the browser");
    await early.isLoggedOut();
  });

  test("a damaged link gets the node's own page, with the support contact", async () => {
    const { tab } = await visit(chan);
    await tab.goto(`${CARD_LISTENERS.east}/card?ticket=AAAA`);
    await tab.shows("main", "For help, contact");
  });

  test("a card from a configured intermediate logs in, although the browser holds no authority", async () => {
    const { root, issuing } = await makeCardHierarchy(deployment.folder);
    const node = `${deployment.cluster}/nodes/1`;
    appendFileSync(`${node}/anchors/cards.pem`, readFileSync(`${root}.pem`));
    appendFileSync(`${node}/node.toml`, `\n[revocation_lists]\nintermediates = "${issuing}.pem"\n`);
    await deployment.servers.east.kill();
    const args = ["serve", "--config", `${node}/node.toml`];
    deployment.servers.east = await Server.start(process.env.TIDEMARK_BIN, args, `${deployment.folder}/east-2.log`, Boolean);
    await deployment.retry(["status"]);
    await deployment.servers.portal.kill();
    await deployment.startPortal();

    const visitor = await visit(wong, { card: { ...wong.card, issuer: issuing } });
    await visitor.logInWithCard();
  });
});
