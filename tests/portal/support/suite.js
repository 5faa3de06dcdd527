// Gives a test file its own deployment and browsers, and ends it with the accessibility verdict.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { chromium } from "playwright-core";
import { AccessibilityAudit, DESKTOP } from "./accessibility.js";
import { makeHome } from "./certificates.js";
import { CLIENT_DOMAIN, Deployment, HOST, HOST_NAMES } from "./deployment.js";
import { Tab } from "./tab.js";
import { Visitor } from "./visitor.js";

export const MONDAY = "2023-06-12T10:00";
/** In place of a time. OpenID Connect clients check tokens against the real clock. */
export const REAL_TIME = null;

/** The browser can resolve the deployment's names and no others. */
const launchOptions = (home) => ({
  executablePath: process.env.PORTAL_BROWSER,
  env: { ...process.env, HOME: home, XDG_CONFIG_HOME: `${home}/.config`, XDG_DATA_HOME: `${home}/.local/share` },
  args: [
    `--host-resolver-rules=${[...HOST_NAMES, `*.${CLIENT_DOMAIN}`].map((name) => `MAP ${name} ${HOST}`).join()},MAP * ~NOTFOUND,EXCLUDE localhost,EXCLUDE 127.0.0.1`,
    "--no-proxy-server",
    "--disable-quic",
    "--disable-gpu",
    "--disable-software-rasterizer",
  ],
});

/**
 * Starts a Chromium that presents the card in its own TLS handshake. The profile's preference
 * stands in for the person's choice in the certificate dialog.
 */
async function launchWithCard({ folder, certificateOrigins }, card) {
  const home = await makeHome(folder, card);
  const anyCard = certificateOrigins.map((origin) => [`${origin},*`, { setting: { filters: [{}] } }]);
  const exceptions = { auto_select_certificate: Object.fromEntries(anyCard) };
  mkdirSync(`${home}/profile/Default`, { recursive: true });
  writeFileSync(`${home}/profile/Default/Preferences`, JSON.stringify({ profile: { content_settings: { exceptions } } }));
  return chromium.launchPersistentContext(`${home}/profile`, { ...launchOptions(home), viewport: DESKTOP });
}

/**
 * Declares tests that run in order on one deployment, whose clock starts at `time`.
 *
 * `declare` receives the deployment and `visit(person, { card, scripts, audited })`, which returns a
 * `Visitor` in a browser without cookies. `card` is the smartcard in that browser's reader.
 */
export function suite(name, time, declare, deployment = new Deployment()) {
  const audit = new AccessibilityAudit();
  const contexts = [];
  let cardless;

  async function visit(person, { card, scripts = false, audited = true } = {}) {
    if (!card) cardless ??= await chromium.launch(launchOptions(await makeHome(deployment.folder)));
    const context = await (card ? launchWithCard(deployment, card) : cardless.newContext({ viewport: DESKTOP }));
    contexts.push(context);
    const checks = audited ? audit : { problems: audit.problems, check() {} };
    return new Visitor(person, await Tab.open(context, checks, scripts, deployment.url), deployment);
  }

  describe(name, () => {
    before(() => deployment.start(time));
    after(async () => {
      await Promise.allSettled(contexts.map((context) => context.close()));
      await Promise.allSettled([cardless?.close(), deployment.stop()]);
    });

    declare({ deployment, visit });

    test("every page visited meets WCAG 2.2 AA, fits 320 px and keeps to its content security policy", (t) => {
      assert.deepEqual(audit.problems, []);
      for (const language of ["en", "zh-Hant"]) {
        const count = audit.languages.filter((checked) => checked === language).length;
        assert.ok(count > 0, `no page was checked in ${language}`);
        t.diagnostic(`${count} pages in ${language}`);
      }
    });
  });
}
