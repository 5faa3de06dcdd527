// The same checks behind nginx, Caddy and Traefik, each with its files from deploy/portal.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { createServer, request as plainRequest } from "node:http";
import { request as secureRequest } from "node:https";
import { connect } from "node:net";
import { text } from "node:stream/consumers";
import { after, before, describe, test } from "node:test";
import { APPLICATION, CARD_LISTENERS, ELSEWHERE, HOST, PORTAL, PORTAL_DIRECT } from "./support/deployment.js";
import { assertNoHeaderCanBeClaimed } from "./support/headers.js";
import { chan, wong } from "./support/people.js";
import { DEADLINE_MS, until } from "./support/process.js";
import { isInstalled, PROXIES } from "./support/proxies.js";
import { MONDAY, suite } from "./support/suite.js";

const NAVIGATION = { "sec-fetch-mode": "navigate", accept: "text/html" };
/** Every character but the letter is tripled by percent-encoding. */
const LONG_PATH = "/report?".padEnd(8000, "a=/&=/&:");
const OUTAGE_MS = 3000;
/** Chosen as the client's address, to distinguish it from the proxy's. */
const CLIENT = "127.0.0.9";

suite("proxies", MONDAY, ({ deployment, visit }) => {
  let user, holder, fileServer;

  async function send(url, headers = {}, { body, ...options } = {}) {
    const { protocol, host, hostname, port, pathname, search } = new URL(url);
    const ca = readFileSync(`${deployment.folder}/web-ca.pem`);
    const [request, tls] = protocol === "https:" ? [secureRequest, { ca, servername: hostname }] : [plainRequest, {}];
    const limits = { maxHeaderSize: 64 * 1024, signal: AbortSignal.timeout(DEADLINE_MS) };
    const target = { host: HOST, port, path: pathname + search, localAddress: CLIENT, agent: false };
    const began = performance.now();
    const [response] = await once(request({ ...target, ...tls, ...limits, ...options, headers: { host, ...headers } }).end(body), "response");
    const ms = performance.now() - began;
    return { status: response.statusCode, headers: response.headers, body: await text(response), ms };
  }

  async function loginCookie() {
    const cookies = await user.tab.context.cookies();
    return `__Host-tidemark-ccms=${cookies.find(({ name }) => name === "__Host-tidemark-ccms").value}`;
  }

  /** Returns the request as the application received it. */
  async function received(headers, options) {
    const response = await send(APPLICATION, headers, options);
    assert.equal(response.status, 200, response.body);
    return JSON.parse(response.body);
  }

  async function logInAt(path) {
    await user.tab.context.clearCookies();
    await user.tab.goto(APPLICATION + path);
    await user.tab.click('.menu a[href*="otp-reports"]');
    await user.tab.submit({ code: await user.enterPassword() });
  }

  /** The limit is the proxy's and the portal's. A loaded machine gets three tries to show it. */
  async function isUnavailable(url, headers, options) {
    const times = [];
    while (times.length < 3 && !times.some((ms) => ms < OUTAGE_MS)) {
      const { status, body, ms } = await send(url, { ...NAVIGATION, ...headers }, options);
      assert.equal(status, 503, `${url}: ${body}`);
      assert.match(body, /Service temporarily unavailable – Example Clearing/, url);
      times.push(ms);
    }
    assert.ok(Math.min(...times) < OUTAGE_MS, `${url} took ${times} ms`);
  }

  async function whileFrozen(names, action) {
    const signal = (which) => names.forEach((name) => deployment.servers[name].child.kill(which));
    signal("SIGSTOP");
    await action().finally(() => signal("SIGCONT"));
  }

  async function useProxy(name, withOutagePage = true) {
    await deployment.useProxy(name, withOutagePage && `http://${HOST}:${fileServer.address().port}`);
    await until(`${name} to load its routes`, async () => (await send(`${PORTAL}/assets/logo`).catch(() => ({ status: 404 }))).status !== 404);
  }

  function behindEachProxy(title, declare) {
    for (const name of Object.keys(PROXIES)) {
      describe(`${title}, behind ${name}`, { skip: !isInstalled(name) && `${name} is not installed` }, () => {
        before(() => useProxy(name));
        declare(name);
      });
    }
  }

  after(() => fileServer?.close());

  test("a return link of 8,000 characters survives the set-up", async () => {
    [user, holder] = [await visit(wong), await visit(chan, { card: chan.card })];
    await user.tab.goto(APPLICATION + LONG_PATH);
    await user.tab.click('main a[href^="/setup"]');
    await user.tab.click('#trouble a[href^="/?"]');
    await user.tab.click('main a[href^="/setup"]');
    await user.setUp({ channel: "email", here: true });
    await user.tab.submit({ code: await user.enterPassword() });
    assert.equal(user.tab.page.url(), APPLICATION + LONG_PATH);
  });

  test("the outage page can be saved for the proxies", async () => {
    const { status, body } = await send(`${PORTAL_DIRECT}/unavailable`);
    assert.equal(status, 503);
    writeFileSync(`${deployment.folder}/unavailable.html`, body);
    fileServer = createServer((_, response) => response.writeHead(200, { "content-type": "text/html" }).end(body));
    await once(fileServer.listen(0, HOST), "listening");
  });

  test("X-Forwarded-For from a proxy that is not trusted is logged once", async () => {
    for (const address of ["192.0.2.1", "192.0.2.2"]) await send(PORTAL_DIRECT, { "x-forwarded-for": address });
    const logged = () => readFileSync(`${deployment.folder}/portal.log`, "utf8").match(/.*X-Forwarded-For.*/g);
    const warnings = await until("the warning", logged);
    assert.equal(warnings.length, 1, warnings.join("\n"));
    assert.ok(warnings[0].includes(CLIENT) && warnings[0].includes("trusted_proxies"), warnings[0]);
  });

  test("the portal and the card listener respond alike to health checkers", async () => {
    for (const origin of [PORTAL_DIRECT, CARD_LISTENERS.east]) {
      for (const [method, status] of Object.entries({ GET: 200, HEAD: 200, OPTIONS: 200, POST: 405 })) {
        for (const path of ["/livez", "/healthz"]) assert.equal((await send(origin + path, {}, { method })).status, status, `${method} ${origin}${path}`);
      }
    }
    const halfClosed = connect(new URL(PORTAL_DIRECT).port, HOST).end("OPTIONS /healthz HTTP/1.0\r\n\r\n");
    assert.match(await text(halfClosed), /^HTTP\/1.[01] 200/);
  });

  test("the portal refuses an alias of its headers that a proxy has let through", async () => {
    const response = await send(`${PORTAL_DIRECT}/forward-auth/reports`, { cookie: await loginCookie(), X_Tidemark_User: "C00001A1" });
    assert.equal(response.status, 403);
  });

  behindEachProxy("in service", () => {
    test("only a navigation is redirected to the login", async () => {
      for (const headers of [NAVIGATION, { accept: "text/html,*/*" }]) {
        const response = await send(`${APPLICATION}/a?b=c`, headers);
        assert.deepEqual([response.status, response.headers.location], [303, `${PORTAL}/?next=${encodeURIComponent(`${APPLICATION}/a?b=c`)}`]);
      }
      for (const [method, headers] of [
        ["GET", { "sec-fetch-mode": "cors", accept: "text/html" }],
        ["GET", { accept: "*/*" }],
        ["POST", { accept: "text/html" }],
        ["GET", { connection: "Upgrade", upgrade: "websocket", "sec-websocket-version": "13" }],
      ]) {
        assert.equal((await send(APPLICATION, headers, { method })).status, 401, `${method} ${JSON.stringify(headers)}`);
      }
      assert.equal((await send(`${PORTAL}/forward-auth/reports`)).status, 404);
    });

    test("a return link of 8,000 characters survives Cancel, a wrong code and the login", async () => {
      await user.tab.context.clearCookies();
      await user.tab.goto(APPLICATION + LONG_PATH);
      const [choose, cancel] = ['.menu a[href*="otp-reports"]', "#other-method"];
      await user.tab.click(choose);
      await user.tab.click(cancel);
      await user.tab.click(choose);
      await user.enterPassword();
      await user.tab.click(cancel);
      await user.tab.click(choose);
      await user.enterPassword();
      await user.tab.submit({ code: "0" });
      await user.tab.submit({ code: await user.enterPassword() });
      assert.equal(JSON.parse(await user.tab.text("pre")).url, LONG_PATH);
    });

    test("it also survives a card login, and leaves no cookies behind", async () => {
      await holder.tab.context.clearCookies();
      await holder.tab.goto(APPLICATION + LONG_PATH);
      await holder.tab.click('.menu a[href*="smartcard"]');
      await holder.tab.submit({ user_id: chan.id, password: chan.cardPassword });
      await holder.tab.click("#card-link");
      assert.equal(JSON.parse(await holder.tab.text("pre")).url, LONG_PATH);
      assert.deepEqual((await holder.tab.context.cookies()).filter(({ name }) => /-(next|flow)-/.test(name)), []);
    });

    test("the application gets its own cookies, and never the portal's", async () => {
      const login = await loginCookie();
      assert.equal((await received({ cookie: login })).headers.cookie, undefined);
      assert.equal((await received({ cookie: `a=1; ${login}; b={host}` })).headers.cookie, "a=1; b={host}");
    });

    test("the application gets the identity, host, scheme and address, whatever the client claims", async () => {
      const names = ["X-Tidemark-User", "X_Tidemark_User", "X.Tidemark.User", "X-Tidemark_Scopes", "X~Tidemark~Method"];
      names.push("X-Forwarded-For", "X_Forwarded_For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-IP", "Forwarded");
      names.push("X-Forwarded-Port", "X-Original-URL", "X_Tidemark_Roles");
      const claims = Object.fromEntries(names.map((name) => [name, "claimed"]));
      const { headers } = await received({ ...claims, cookie: await loginCookie(), connection: "close, X-Tidemark-Carry-Forward" });
      assert.doesNotMatch(JSON.stringify(headers), /claimed/);
      const { host } = new URL(APPLICATION);
      const expected = {
        host,
        "x-forwarded-host": host,
        "x-forwarded-proto": "https",
        "x-forwarded-for": CLIENT,
        "x-tidemark-user": wong.id,
        "x-tidemark-participant": "C00001",
        "x-tidemark-scopes": "overnight-report-download",
        "x-tidemark-method": "otp",
        "x-tidemark-carry-forward": "true",
      };
      for (const [name, value] of Object.entries(expected)) assert.equal(headers[name], value, name);
    });

    test("a browser can send no X-Tidemark- header to the application", () => assertNoHeaderCanBeClaimed(user.tab));

    test("a request's body and the application's own errors pass through", async () => {
      const cookie = await loginCookie();
      const { method, bytes } = await received({ cookie }, { method: "PUT", body: "x".repeat(3_000_000) });
      assert.deepEqual([method, bytes], ["PUT", 3_000_000]);
      const broken = await send(`${APPLICATION}/broken`, { cookie });
      assert.deepEqual([broken.status, JSON.parse(broken.body).url], [500, "/broken"]);
    });

    test("a WebSocket connects, with the identity", async () => {
      let message;
      await user.tab.withScripts(async () => {
        message = await user.tab.page.evaluate(
          (url) => new Promise((resolve) => Object.assign(new WebSocket(url), { onmessage: ({ data }) => resolve(data), onerror: () => resolve("failed") })),
          APPLICATION.replace("https", "wss"),
        );
      });
      assert.equal(message, `${wong.id} theme=dark`);
    });

    test("the logout link ends the login after a confirmation, and leads back to the application", async () => {
      const cookie = await loginCookie();
      await user.tab.goto((await received({ cookie })).headers["x-tidemark-logout"]);
      await received({ cookie });
      await user.tab.submit();
      await user.tab.shows("#notice", "You have logged out");
      assert.equal(new URL(user.tab.page.url()).searchParams.get("next"), `${APPLICATION}/`);
      assert.equal((await send(APPLICATION, { cookie, accept: "*/*" })).status, 401);
    });

    test("a login completes if the application then redirects to another origin", async () => {
      await logInAt("/elsewhere");
      assert.equal(user.tab.page.url(), ELSEWHERE);
    });

    test("a portal that hangs gives the saved page within 3 s", async () => {
      const cookie = await loginCookie();
      await whileFrozen(["portal"], () => isUnavailable(APPLICATION, { cookie }));
    });
  });

  describe("while the cluster hangs", () => {
    before(() => ["east", "west"].forEach((name) => deployment.servers[name].child.kill("SIGSTOP")));
    behindEachProxy("a branded 503 comes within 3 s", () => {
      test("at the application", async () => isUnavailable(APPLICATION, { cookie: await loginCookie() }));
      test("at the landing page", () => isUnavailable(PORTAL));
    });
  });

  describe("while the cluster is down", () => {
    before(() => Promise.all(["east", "west"].map((name) => deployment.servers[name].kill())));
    behindEachProxy("a branded 503 comes within 3 s", () => {
      test("also for a form", async () => isUnavailable(APPLICATION, { cookie: await loginCookie() }, { method: "POST", body: "a=1" }));
    });
    test("the page keeps its style on the application's origin", async () => {
      assert.equal((await user.tab.goto(APPLICATION)).status(), 503);
      assert.equal(await user.tab.page.evaluate(() => getComputedStyle(document.body).display), "flex");
    });
  });

  describe("while the portal is down", () => {
    before(() => deployment.servers.portal.kill());
    behindEachProxy("the saved page comes within 3 s", (name) => {
      test("at both ports", async () => {
        for (const url of [APPLICATION, PORTAL]) {
          await isUnavailable(url);
          await isUnavailable(url, {}, { method: "POST", body: "a=1" });
        }
      });
      test("without a saved page, the status is still 503", async () => {
        const saved = `${deployment.folder}/unavailable.html`;
        renameSync(saved, `${saved}.away`);
        try {
          await useProxy(name, false);
          for (const url of [APPLICATION, PORTAL]) assert.equal((await send(url, NAVIGATION)).status, 503, url);
        } finally {
          renameSync(`${saved}.away`, saved);
        }
      });
    });
  });
});
