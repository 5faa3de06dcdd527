// Follows docs/start/getting-started.md to its end in the browser, with mailed codes in place of an app.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { chromium } from "playwright-core";
import { Mailbox } from "./support/codes.js";
import { Devices } from "./support/passkeys.js";
import { until } from "./support/process.js";
import { Tab } from "./support/tab.js";
import { Visitor } from "./support/visitor.js";

const { PORTAL_BROWSER, PORTAL_FOLDER, PORTAL_REPOSITORY, TIDEMARK_BIN } = process.env;
const ada = { id: "ADA", base: "/dms", email: "ada@example.com", password: "tide pools at seven 42" };
// The guide's own ports may be taken by a trial cluster.
const PORT = 9000 + 30 * (process.pid % 30);
const [PORTAL, APPLICATION] = [PORT + 28, PORT + 29].map((port) => `http://localhost:${port}`);
const read = (path) => readFileSync(`${PORTAL_REPOSITORY}/docs/${path}`, "utf8").replaceAll("8400", PORT + 28).replaceAll("8401", PORT + 29);

/** The guide's commands, without the drill and the shutdown. */
function commands() {
  const blocks = [...read("start/getting-started.md").matchAll(/```(?:sh|shell)\n(.*?)```/gs)].map((match) => match[1]);
  return blocks
    .filter((block) => !/drill|^kill/.test(block))
    .join("")
    .replace("tidemark init", `$& --port ${PORT}`)
    .replace("--as carol", "$& | sed -n 's/.*by voice: //p' > answers")
    .replace(/tidemark login .*/, `echo '${ada.password}' >> answers; $& --channel email < answers`)
    .replace("--init trial/profile.toml", `$&; sed -i s/8400/${PORT + 28}/ portal.toml`);
}

test("getting started ends with a passkey login at an application", async (t) => {
  const cwd = mkdtempSync(`${PORTAL_FOLDER}/guide`);
  symlinkSync(TIDEMARK_BIN, `${cwd}/tidemark`);
  writeFileSync(`${cwd}/application.py`, read("examples/python/application.py"));
  const env = { ...process.env, PATH: `${cwd}:${process.env.PATH}` };
  const shell = spawn("bash", ["-ec", `exec > shell.log 2>&1\n${commands()}`], { cwd, env, detached: true, stdio: "ignore" });
  process.once("exit", () => process.kill(-shell.pid, "SIGKILL"));
  const [code] = await once(shell, "exit");
  assert.equal(code, 0, readFileSync(`${cwd}/shell.log`, "utf8"));
  for (const url of [PORTAL, APPLICATION]) await until(url, () => fetch(url, { redirect: "manual" }).catch(() => false));

  const args = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND,EXCLUDE localhost"];
  const browser = await chromium.launch({ executablePath: PORTAL_BROWSER, args });
  t.after(() => browser.close());
  const tab = await Tab.open(await browser.newContext(), { problems: [], check() {} }, true, PORTAL);
  await (await Devices.attach(tab)).use("laptop");
  const visitor = new Visitor(ada, tab, { mailbox: new Mailbox([`${cwd}/trial/nodes/1/data/outbox`]) });
  await visitor.logInWithOtp();
  await tab.goto("/dms/account/authenticators");
  await visitor.stepUp("otp", '#add button[value="passkey"]');
  await tab.submit({ current_password: ada.password });
  await tab.click("#passkey-button");
  await visitor.logOut();

  await tab.goto(APPLICATION);
  await tab.click('.menu a[href*="-otp"]');
  await tab.page.click("#passkey-button");
  await tab.page.click("#confirm");
  await tab.page.waitForURL(`${APPLICATION}/callback?*`);
  await tab.shows("body", "Hello, Ada Chan");
});
