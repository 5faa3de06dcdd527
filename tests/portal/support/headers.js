// Checks that a browser cannot send an X-Tidemark- header to a protected application.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { APPLICATION } from "./deployment.js";

/** Every such name in the source of the portal and the nodes, so that a new header is tested at once. */
function definedHeaders() {
  const sources = ["portal", "server"].flatMap((crate) => {
    const folder = `${process.env.PORTAL_REPOSITORY}/crates/${crate}/src`;
    const files = readdirSync(folder, { recursive: true }).filter((file) => file.endsWith(".rs"));
    return files.map((file) => readFileSync(`${folder}/${file}`, "utf8"));
  });
  return new Set(sources.join("\n").toLowerCase().match(/(?<=")x-tidemark-[a-z0-9-]+(?=")/g));
}

/** The tab must be logged in. Each header is sent alone, because one refusal would hide the others. */
export async function assertNoHeaderCanBeClaimed({ page }) {
  async function visit(headers) {
    await page.setExtraHTTPHeaders(headers);
    const response = await page.goto(APPLICATION);
    return { status: response.status(), body: await response.text() };
  }
  const names = definedHeaders();
  const passedOn = [];
  for (const name of [...names, "x-tidemark-of-a-later-release"]) {
    const { status, body } = await visit({ [name]: "claimed" });
    assert.ok([200, 403].includes(status), `${name}: ${status}`);
    if (status === 200 && JSON.parse(body).headers[name]?.includes("claimed")) passedOn.push(name);
  }
  const { headers } = JSON.parse((await visit({ "x-other": "claimed" })).body);
  await page.setExtraHTTPHeaders({});
  assert.deepEqual(passedOn, []);
  assert.equal(headers["x-other"], "claimed");
  const missed = Object.keys(headers).filter((name) => name.startsWith("x-tidemark-") && !names.has(name));
  assert.deepEqual(missed, [], "the search of the source missed these headers");
}
