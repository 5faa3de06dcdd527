// Starts small applications that are built on authlib and on openid-client.

import { KeyObject, randomUUID } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { inspect } from "node:util";
import * as oidc from "openid-client";
import { HOST, PORTAL } from "../support/deployment.js";
import { Server } from "../support/process.js";
import { Client } from "./client.js";

function register(site, id, { origin }, flags = []) {
  return site.register([
    ...[id, "--label", id, "--issuer", PORTAL, "--url", `${origin}/`, "--reason", "test"],
    ...["--redirect-uri", `${origin}/callback`, "--post-logout-uri", `${origin}/logged-out`, ...flags],
  ]);
}

/** Uses `client_secret_post`. */
export async function startAuthlib(site) {
  const place = site.allocate("authlib");
  const settings = await register(site, "authlib", place);
  const env = {
    ...site.environment,
    ...{ CLIENT_ID: settings.client_id, CLIENT_SECRET: settings.client_secret, DISCOVERY_URL: settings.discovery_url },
    ...{ HOST, PORT: place.port, TLS_CERTIFICATE: site.files.certificate, TLS_KEY: site.files.key },
  };
  const [python, script] = [`${process.env.PORTAL_PROGRAMS}/authlib/bin/python`, "clients/authlib_app.py"];
  site.deployment.servers.authlib = await Server.start(python, [script], place.log, (output) => output.includes("Running on"), { env });
  return new Client(site, place.origin);
}

/** Each page takes the browser's session and the URL, and returns `{ location }` or `{ html }`. */
function pages(config, origin) {
  return {
    async "/"(session) {
      if (!session.tokens) {
        const checks = { pkceCodeVerifier: oidc.randomPKCECodeVerifier(), expectedState: oidc.randomState(), expectedNonce: oidc.randomNonce() };
        const proof = { code_challenge: await oidc.calculatePKCECodeChallenge(checks.pkceCodeVerifier), code_challenge_method: "S256" };
        const parameters = { redirect_uri: `${origin}/callback`, scope: "openid profile", state: checks.expectedState, nonce: checks.expectedNonce };
        session.checks = checks;
        return { location: oidc.buildAuthorizationUrl(config, { ...parameters, ...proof }) };
      }
      try {
        const { name, sub } = await oidc.fetchUserInfo(config, session.tokens.access_token, session.tokens.claims().sub);
        const links = '<a id="refresh" href="/refresh">Refresh</a> <a id="logout" href="/logout">Log out</a>';
        return { html: `Logged in as <span id="name">${name}</span> (<span id="sub">${sub}</span>). ${links}` };
      } catch (error) {
        if (!(error instanceof oidc.WWWAuthenticateChallengeError)) throw error;
        delete session.tokens;
        return { location: "/" };
      }
    },
    async "/callback"(session, url) {
      session.tokens = await oidc.authorizationCodeGrant(config, url, session.checks);
      return { location: "/" };
    },
    async "/refresh"(session) {
      const { refresh_token } = session.tokens;
      session.tokens = await oidc.refreshTokenGrant(config, refresh_token);
      session.tokens.refresh_token ??= refresh_token;
      return { location: "/" };
    },
    async "/logout"(session) {
      const { refresh_token, id_token } = session.tokens;
      delete session.tokens;
      await oidc.tokenRevocation(config, refresh_token);
      return { location: oidc.buildEndSessionUrl(config, { id_token_hint: id_token, post_logout_redirect_uri: `${origin}/logged-out` }) };
    },
    "/logged-out": () => ({ html: "You have logged out." }),
  };
}

/** Uses `private_key_jwt` and ES256, unless `flags` for its registration include `--public`. */
export async function startOpenidClient(site, id, flags = []) {
  const place = site.allocate(id);
  const isPublic = flags.includes("--public");
  const { publicKey, privateKey } = await crypto.subtle.generateKey({ name: "ECDSA", namedCurve: "P-256" }, true, ["sign", "verify"]);
  const keyFile = `${place.folder}/public.pem`;
  writeFileSync(keyFile, KeyObject.from(publicKey).export({ type: "spki", format: "pem" }));
  const settings = await register(site, id, place, isPublic ? flags : ["--public-key", keyFile, "--algorithm", "ES256", ...flags]);

  const metadata = { id_token_signed_response_alg: isPublic ? "RS256" : "ES256" };
  const authentication = isPublic ? oidc.None() : oidc.PrivateKeyJwt(privateKey);
  // By default, the library does not check the signature of an ID token that arrives over TLS.
  const options = { [oidc.customFetch]: site.fetch, execute: [oidc.enableNonRepudiationChecks] };
  const routes = pages(await oidc.discovery(new URL(settings.issuer), settings.client_id, metadata, authentication, options), place.origin);

  const sessions = {};
  const tls = { cert: readFileSync(site.files.certificate), key: readFileSync(site.files.key) };
  const server = createServer(tls, async (request, response) => {
    const url = new URL(request.url, place.origin);
    if (!routes[url.pathname]) return response.writeHead(404).end();
    const cookie = request.headers.cookie ?? `session=${randomUUID()}`;
    const headers = { "set-cookie": cookie, "cache-control": "no-store", "content-type": "text/html" };
    try {
      const { location, html } = await routes[url.pathname]((sessions[cookie] ??= {}), url);
      response.writeHead(location ? 303 : 200, { ...headers, ...(location && { location: `${location}` }) }).end(html);
    } catch (error) {
      response.writeHead(500, { "content-type": "text/plain" }).end(inspect(error));
    }
  });
  await site.listen(server, place.port);
  return new Client(site, place.origin);
}
