// Logs in through a drill and a takeover, at a `tidemark dev` of the test's own.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { test, type TestContext } from "node:test";
import { ADDRESS, connectToDev, SCOPE } from "./dev.js";
import { reason } from "./login.js";

async function startDev(t: TestContext) {
  const args = ["dev", "--port", "0", "--output", "json"];
  const child = spawn(process.env.TIDEMARK_BIN ?? "tidemark", args, { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => child.kill());
  // It prints its description once it is ready.
  let description = "";
  for await (const line of createInterface(child.stdout)) {
    description += line;
    if (line === "}") break;
  }
  const dev = await connectToDev((JSON.parse(description) as { controls: string }).controls);
  t.after(dev.close);
  return dev;
}

await test("people log in through a drill and a takeover", async (t) => {
  const dev = await startDev(t);
  const isActive = async (token: string) => (await dev.backEnd.checkToken(token, SCOPE))?.active;

  await assert.rejects(dev.logIn("a wrong password"), (error) => reason(error) === "CREDENTIALS_REJECTED");

  // A drill is served by the other centre, and its logins end with it.
  await dev.control("POST", "/drill/begin");
  const inDrill = await dev.logIn(dev.person.password);
  assert.equal(inDrill.carryForward, "CARRY_FORWARD_DISCARDED_AT_ROLLOVER");
  assert.equal(await isActive(inDrill.accessToken), true);
  await dev.control("POST", "/drill/end");
  assert.equal(await isActive(inDrill.accessToken), false);

  // A takeover logs nobody out.
  const before = await dev.logIn(dev.person.password);
  await dev.control("POST", "/centres/east/lose");
  assert.equal(await isActive(before.accessToken), true);
  const after = await dev.logIn(dev.person.password);
  assert.equal(await isActive(after.accessToken), true);
  await dev.frontEnd.logout(after.accessToken, ADDRESS);
  assert.equal(await isActive(after.accessToken), false);
});
