// One person at one browser, and the portal's flows as that person goes through them.

import assert from "node:assert/strict";
import { Authenticator } from "./codes.js";

export class Visitor {
  constructor(person, tab, deployment) {
    Object.assign(this, { person, tab, deployment, base: person.base });
  }

  /** Runs `action`, which asks for a code, and returns that code. */
  async codeAfter(action, app = this.person.app) {
    if (!app) return this.deployment.mailbox.codeAfter(this.person.email, action);
    await action();
    return app.nextCode();
  }

  /** Goes from the landing page to the login form. `method` is "otp" or "smartcard". */
  async openLogin(method, service = "") {
    await this.tab.goto(this.base || "/");
    await this.tab.click(`.menu a[href*="-${method}-${service}"]`);
  }

  /** Submits the open login form, and returns the code for the next page. */
  enterPassword({ password = this.person.password, app } = {}) {
    return this.codeAfter(() => this.tab.submit({ user_id: this.person.id, password }), app);
  }

  async tryOtp({ service, ...credentials } = {}) {
    await this.openLogin("otp", service);
    await this.tab.submit({ code: await this.enterPassword(credentials) });
  }

  /** Stops at the page that asks for the card, and returns its link. */
  async beginCardLogin(password = this.person.cardPassword) {
    await this.openLogin("smartcard");
    await this.tab.submit({ user_id: this.person.id, password });
    await this.tab.shows("h1", "Present your smartcard");
    return this.tab.page.getAttribute("#card-link", "href");
  }

  async tryCard(password) {
    await this.beginCardLogin(password);
    await this.tab.click("#card-link");
  }

  async logInWithOtp(options) {
    await this.tab.context.clearCookies();
    await this.tryOtp(options);
    await this.isLoggedIn();
  }

  async logInWithCard(password) {
    await this.tab.context.clearCookies();
    await this.tryCard(password);
    await this.isLoggedIn();
  }

  async otpIsRejected(options) {
    await this.tryOtp(options);
    await this.tab.shows("#notice", "is not correct");
    await this.isLoggedOut();
  }

  async cardIsRejected(password) {
    await this.tryCard(password);
    await this.tab.shows("#notice", "were not accepted");
    await this.isLoggedOut();
  }

  /** Asserts that the current page is one that needs a login, and is this person's. */
  async isLoggedIn() {
    await this.tab.shows("header .tools", this.person.id);
    assert.match(this.tab.path, /\/account|\/dms\/(home|users)/);
  }

  /** Asserts that the account page sends the person to the landing page. */
  async isLoggedOut() {
    await this.tab.goto(`${this.base}/account`);
    assert.equal(this.tab.path, this.base || "/");
  }

  async logOut() {
    await this.tab.click("header button");
    await this.tab.shows("#notice", "You have logged out");
  }

  /** Returns the mailed activation code. With `here`, the set-up page is already open. */
  async requestActivation(here = false) {
    if (!here) await this.tab.goto(`${this.base}/setup`);
    return this.deployment.mailbox.codeAfter(this.person.email, () => this.tab.submit({ user_id: this.person.id }));
  }

  /**
   * Sets up 2FA or completes a reset. `proof` is "card" or holds the field of the second proof, and
   * defaults to the card's password. `channel` is "app" or "email", or is left out to keep the channel.
   */
  async setUp({ goal = "both", here, channel, password = this.person.password, proof = { card_password: this.person.cardPassword } }) {
    await this.tab.submit({ activation_code: await this.requestActivation(here) });
    if (channel) await this.tab.submit({ channel });
    const prove = async () => {
      if (proof === "card") {
        await this.tab.click("#use-card");
        await this.tab.click("#card-link");
      } else await this.tab.submit(proof);
      if (goal !== "channel") await this.tab.submit({ new_password: password, repeat_password: password });
    };
    await this.tab.submit({ code: await this.#enrol(channel, prove) });
    await this.finishSetUp();
  }

  /** Notes the recovery codes, if the page shows any, and goes on to the login page. */
  async finishSetUp() {
    if (await this.tab.has("#recovery-codes")) await this.saveRecoveryCodes();
    await this.tab.shows("#notice", "Set-up is complete");
    // After a passkey's set-up, the page offers that passkey and no form.
    if (!(await this.tab.has("#use-password"))) assert.equal(await this.tab.page.inputValue("#user_id"), this.person.id);
  }

  async saveRecoveryCodes() {
    this.person.recoveryCodes = await this.tab.page.locator("#recovery-codes code").allInnerTexts();
    assert.equal(new Set(this.person.recoveryCodes).size, 10);
    await this.tab.page.check("#saved");
    await this.tab.click("#continue");
  }

  /** Runs `action`, which leads to the enrolment page, and returns a code from the channel. */
  async #enrol(channel, action) {
    const arrive = async () => {
      await action();
      await this.tab.shows("h1", channel === "app" ? "Connect your authenticator app" : "Enter a code to finish");
    };
    if (channel === "email") this.person.app = undefined;
    if (channel !== "app") return this.codeAfter(arrive);
    await arrive();
    const link = await this.tab.page.getAttribute('a[href^="otpauth:"]', "href");
    assert.equal((await this.tab.text("#key")).replaceAll(" ", ""), new URL(link).searchParams.get("secret"));
    this.person.app = new Authenticator(link, this.deployment.clock);
    return this.person.app.nextCode();
  }

  /** Clicks a button that needs a step-up, and confirms with "otp" or "smartcard". */
  async stepUp(method, button = "main form button") {
    if (method === "otp") return this.tab.submit({ code: await this.codeAfter(() => this.tab.click(button)) });
    await this.tab.click(button);
    return this.tab.click("#card-link");
  }

  async changePassword(current, password) {
    await this.tab.goto(`${this.base}/account/password`);
    await this.tab.submit({ current_password: current, new_password: password, repeat_password: password });
    await this.tab.shows("#notice", "Your password has been changed");
  }

  async replaceChannel({ method, channel, why = "routine" }) {
    await this.tab.goto(`${this.base}/account/channel`);
    await this.stepUp(method);
    const code = await this.#enrol(channel, () => this.tab.submit({ channel, why, current_password: this.person.password }));
    await this.tab.submit({ code });
    await this.tab.shows("#notice", "Your authenticator has been replaced");
  }

  /** As an administrator, opens an action from the menu of a user's page. */
  async openAction(user, action) {
    await this.tab.goto(`/dms/users/${user.id}`);
    await this.tab.click(`main a[href$="/${action}"]`);
  }

  /** Returns the field with which a user without a card proves who they are. */
  async issueSecondHalf(user, method) {
    await this.openAction(user, "issue-code");
    await this.stepUp(method);
    await this.tab.shows("#notice", "Read this spoken code out");
    return { second_half: await this.tab.text("#issued-code") };
  }
}
