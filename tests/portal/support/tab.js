// A browser tab with the actions of a person. Each of tidemark's pages that it lands on is checked for accessibility.

import assert from "node:assert/strict";
import { CLIENT_DOMAIN } from "./deployment.js";
import { DEADLINE_MS } from "./process.js";

export class Tab {
  /** Page scripts are off unless `scripts` is true. Relative URLs start at `origin`. */
  static async open(context, audit, scripts, origin) {
    const tab = Object.assign(new Tab(), { context, audit, scripts, origin, page: await context.newPage() });
    tab.page.setDefaultTimeout(DEADLINE_MS);
    tab.page.on("pageerror", (error) => tab.isAtClient || audit.problems.push(`${tab.page.url()}: ${error}`));
    tab.page.on("console", (message) => {
      if (message.text().includes("Content Security Policy")) audit.problems.push(`${tab.page.url()}: ${message.text()}`);
    });
    tab.devtools = await context.newCDPSession(tab.page);
    await tab.#allowScripts(scripts);
    return tab;
  }

  newTab() {
    return Tab.open(this.context, this.audit, this.scripts, this.origin);
  }

  /** axe-core needs timers. The page's own script stays off, because the page has already loaded. */
  async withScripts(action) {
    await this.#allowScripts(true);
    await action();
    await this.#allowScripts(this.scripts);
  }

  #allowScripts(allowed) {
    return this.devtools.send("Emulation.setScriptExecutionDisabled", { value: !allowed });
  }

  /** Runs an action that loads a page, and returns the response. */
  async navigate(action) {
    const [response] = await Promise.all([this.page.waitForNavigation(), action()]);
    return this.#arrived(response);
  }

  async goto(url) {
    return this.#arrived(await this.page.goto(new URL(url, this.origin).href));
  }

  async #arrived(response) {
    if (!this.isAtClient && response.headers()["content-type"]?.startsWith("text/html")) await this.audit.check(this);
    return response;
  }

  /** Opens "Having trouble?" first, if the element is behind it. */
  async click(selector) {
    const target = this.page.locator(selector).first();
    if (await target.evaluate((element) => Boolean(element.closest("#trouble:not([open])")))) await this.page.click("#trouble summary");
    return this.navigate(() => target.click());
  }

  /** Fills fields by name. A radio button is chosen by its value. */
  async fill(fields) {
    for (const [name, value] of Object.entries(fields)) {
      const inputs = this.page.locator(`main input[name="${name}"]`);
      if ((await inputs.count()) === 0) assert.fail(`no field ${name} on ${await this.describe()}`);
      if ((await inputs.first().getAttribute("type")) === "radio") await inputs.and(this.page.locator(`[value="${value}"]`)).check();
      else await inputs.fill(value);
    }
  }

  async submit(fields = {}, button = "main form button:not([type=button], .passkey button)") {
    await this.fill(fields);
    return this.click(button);
  }

  get path() {
    return new URL(this.page.url()).pathname;
  }

  /** Whether the page is an OpenID Connect client's. */
  get isAtClient() {
    return new URL(this.page.url()).hostname.endsWith(`.${CLIENT_DOMAIN}`);
  }

  async has(selector) {
    return (await this.page.locator(selector).count()) > 0;
  }

  async text(selector) {
    return (await this.page.locator(selector).allInnerTexts()).join("\n");
  }

  async describe() {
    return `${this.page.url()}:\n${await this.text("body")}`;
  }

  /** Asserts that the element contains the text. */
  async shows(selector, expected) {
    if (!(await this.text(selector)).includes(expected)) assert.fail(`no "${expected}" in ${selector} of ${await this.describe()}`);
  }
}
