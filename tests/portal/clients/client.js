// A running OpenID Connect client, as a person uses it.

import assert from "node:assert/strict";
import { PORTAL } from "../support/deployment.js";
import { until } from "../support/process.js";

export class Client {
  /** `home` is a page that needs a login. */
  constructor(site, origin, home = "/") {
    Object.assign(this, { site, origin, home: origin + home });
  }

  /** Returns the `sub` on the client's page. */
  subject(tab) {
    return tab.text("#sub");
  }

  startLogout(tab) {
    return tab.click("#logout");
  }

  /** Asserts that the tab shows the client's page for somebody, and returns their `sub`. */
  async isShown(tab) {
    assert.equal(new URL(tab.page.url()).origin, this.origin, await tab.describe());
    const subject = await this.subject(tab);
    assert.ok(subject, `nobody is logged in at ${await tab.describe()}`);
    return subject;
  }

  /** Opens the client without entering anything, and returns the person's `sub`. */
  async opensFor({ tab }) {
    await tab.goto(this.home);
    return this.isShown(tab);
  }

  /** Opens the client, and returns whether the person ends at the portal's choice of login methods. */
  async needsLogin({ tab }) {
    await tab.goto(this.home);
    return tab.page.url().startsWith(PORTAL) && tab.has(".menu a");
  }

  /** Waits until the client needs a login again. It must not have learnt that from a failed refresh. */
  async isLoggedOutByBackChannel(visitor) {
    const earlier = this.site.tokenStatuses().length;
    await until(`the logout at ${this.origin}`, () => this.needsLogin(visitor));
    assert.deepEqual(this.site.tokenStatuses().slice(earlier), [], "the client tried to refresh");
  }

  /** Opens the client, logs in with "OTP" or "smartcard", and returns the person's `sub`. */
  async logIn(visitor, method = "OTP") {
    const { tab, person } = visitor;
    assert.ok(await this.needsLogin(visitor), await tab.describe());
    await tab.click(`.menu a:has-text("${method === "OTP" ? "a code" : method}")`);
    if (method === "OTP") await tab.submit({ code: await visitor.enterPassword() });
    else {
      await tab.submit({ user_id: person.id, password: person.cardPassword });
      await tab.click("#card-link");
    }
    return this.isShown(tab);
  }

  /** Logs out at the client, and asserts that the portal returns the person to it without a question. */
  async logOut(visitor) {
    const { tab } = visitor;
    await this.opensFor(visitor);
    await this.startLogout(tab);
    assert.equal(tab.page.url().split("?")[0], `${this.origin}/logged-out`, await tab.describe());
  }
}
