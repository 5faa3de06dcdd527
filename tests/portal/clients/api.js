// A Spring resource server, and two public clients that call it: oidc-client-ts and git-credential-oauth.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { text } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import { HOST, PORTAL } from "../support/deployment.js";
import { DEADLINE_MS, run, until } from "../support/process.js";
import { startJar } from "./shipped.js";

const { PORTAL_PROGRAMS } = process.env;
const COMMON = ["--issuer", PORTAL, "--allow-drills", "--reason", "test"];
const PUBLIC = ["--public", "--audience", "orders", ...COMMON];

/** Starts the API with the printed settings. Returns a function that calls it with a token. */
export async function startApi(site) {
  const place = site.allocate("orders");
  const { configuration } = await site.register(["orders", "--api", "--role", "dealer", "--require-role", "--print", "spring", ...COMMON]);
  writeFileSync(`${place.folder}/application.properties`, `${configuration}\nserver.address=${HOST}\nserver.port=${place.port}\n`);
  await startJar(site, place, "spring-api/target/orders.jar", "Started Orders");
  return async (token) => {
    const options = { headers: { authorization: `Bearer ${token}` }, signal: AbortSignal.timeout(DEADLINE_MS) };
    const response = await fetch(`http://${HOST}:${place.port}/claims`, options);
    return { status: response.status, ...(response.ok && (await response.json())) };
  };
}

/** Serves a page with the library's browser bundle. It returns a posted form as text. */
export async function startPage(site) {
  const { origin, port } = site.allocate("desk");
  await site.register(["desk", "--redirect-uri", `${origin}/`, "--role", "viewer", ...PUBLIC]);
  const library = readFileSync(`${PORTAL_PROGRAMS}/node_modules/oidc-client-ts/dist/browser/oidc-client-ts.min.js`);
  const settings = JSON.stringify({ authority: PORTAL, client_id: "desk", redirect_uri: `${origin}/` });
  const html = `<script src="/oidc.js"></script><script>window.manager = new oidc.UserManager(${settings});</script>`;
  const tls = { cert: readFileSync(site.files.certificate), key: readFileSync(site.files.key) };
  const server = createServer(tls, async (request, response) => {
    const send = (type, body) => response.writeHead(200, { "content-type": type }).end(body);
    if (request.method === "POST") send("text/plain", await text(request));
    else if (request.url === "/oidc.js") send("text/javascript", library);
    else send("text/html", html);
  });
  await site.listen(server, port);
  return {
    origin,
    /** Logs in, which must need the person's credentials, and returns the library's user. */
    async logIn(visitor) {
      const { tab } = visitor;
      await tab.goto(origin);
      await tab.navigate(() => tab.page.evaluate(() => void window.manager.signinRedirect()));
      await tab.click('.menu a:has-text("a code")');
      const code = await visitor.enterPassword();
      await tab.submit({ code });
      // Codes pause after a promotion with an unknown loss.
      const wait = (await tab.text("#notice")).match(/Wait (\d+) second/);
      if (wait) await pause(wait[1] * 1000).then(() => tab.submit({ code }));
      return tab.page.evaluate(() => window.manager.signinCallback());
    },
    /** Returns the refreshed user, or the error code. */
    refresh: ({ tab }) => tab.page.evaluate(() => window.manager.signinSilent().catch((failure) => failure.error)),
  };
}

/** Returns a function that gets a token from `git credential fill`, for somebody who is logged in. */
export async function configureGit(site) {
  const { folder } = site.allocate("git");
  await site.register(["git", "--redirect-uri", "http://127.0.0.1", ...PUBLIC]);
  // Version 0.4 appends these to the remote's origin, so the portal stands in as the remote.
  const endpoints = "oauthAuthURL = /oauth2/authorize\noauthTokenURL = /oauth2/token";
  writeFileSync(`${folder}/.gitconfig`, `[credential]\nhelper = oauth\noauthClientId = git\noauthScopes = openid\n${endpoints}\n`);
  // The test's browser opens the printed URL instead.
  for (const opener of ["open", "xdg-open"]) writeFileSync(`${folder}/${opener}`, "#!/bin/sh\n", { mode: 0o755 });
  const gitFolder = (await run("git", ["--exec-path"])).stdout.trim();
  const PATH = `${folder}:${PORTAL_PROGRAMS}/git-oauth/usr/bin:${gitFolder}`;
  const env = { ...site.environment, PATH, HOME: folder, GIT_CONFIG_NOSYSTEM: "1", GIT_TERMINAL_PROMPT: "0" };
  return async ({ tab }) => {
    // Its own process group, so that a failed test can stop the helper too.
    const git = spawn("git", ["credential", "fill"], { cwd: folder, env, detached: true });
    let output = "";
    for (const stream of [git.stdout, git.stderr]) stream.on("data", (chunk) => (output += chunk));
    await once(git, "spawn");
    git.stdin.end(`url=${PORTAL}\n\n`);
    try {
      const page = await tab.context.newPage();
      await page.goto(await until("the helper's URL", () => output.match(/(https:\S+authorize\S+)\s/)?.[1]));
      await page.click("#confirm");
      await page.waitForURL("http://127.0.0.1:*/**");
      await page.close();
      return await until("the helper's token", () => output.match(/^password=(.+)\n/m)?.[1]);
    } catch (cause) {
      if (git.exitCode === null) process.kill(-git.pid);
      throw new Error(output, { cause });
    }
  };
}
