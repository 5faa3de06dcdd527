// Makes the web servers' certificate, smartcards, and the NSS database from which Chromium reads both.

import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { isIP } from "node:net";
import { run } from "./process.js";

const NEW_KEY = {
  ec: ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"],
  rsa: ["-newkey", "rsa:2048", "-nodes"],
};

// `openssl x509` cannot backdate a certificate before version 3.4, but `openssl ca` can.
const CARD_AUTHORITY = `[ca]
default_ca = cards
[cards]
database = index
new_certs_dir = .
rand_serial = yes
default_md = sha256
policy = subject
x509_extensions = card
[subject]
commonName = supplied
serialNumber = supplied
[card]
keyUsage = critical, digitalSignature
extendedKeyUsage = clientAuth
[authority]
basicConstraints = critical, CA:true
keyUsage = critical, keyCertSign, cRLSign
`;

/** Writes `web-ca.pem`, and `login.pem` with `login.key` for these host names and IP addresses. */
export async function issueWebCertificate(folder, names) {
  const request = (...args) => run("openssl", ["req", "-x509", ...NEW_KEY.ec, "-days", "90", ...args], { cwd: folder });
  await request("-subj", "/CN=Test web CA", "-addext", "keyUsage=keyCertSign", "-keyout", "web-ca.key", "-out", "web-ca.pem");
  await request(
    ...["-subj", `/CN=${names[0]}`, "-keyout", "login.key", "-out", "login.pem"],
    ...["-CA", "web-ca.pem", "-CAkey", "web-ca.key", "-addext", "basicConstraints=CA:false"],
    ...["-addext", `subjectAltName=${names.map((name) => `${isIP(name) ? "IP" : "DNS"}:${name}`).join()}`],
  );
}

/** Makes a root and an intermediate authority for cards. Returns their paths, without `.pem` or `.key`. */
export async function makeCardHierarchy(folder) {
  const home = mkdtempSync(`${folder}/authorities-`);
  const call = (...args) => run("openssl", args, { cwd: home });
  writeFileSync(`${home}/ca.cnf`, CARD_AUTHORITY);
  writeFileSync(`${home}/index`, "");
  const signers = { root: ["-selfsign"], issuing: ["-cert", "root.pem"] };
  for (const [name, signer] of Object.entries(signers)) {
    const subject = `/CN=Test ${name} CA/serialNumber=1`;
    await call("req", "-new", ...NEW_KEY.ec, "-subj", subject, "-keyout", `${name}.key`, "-out", `${name}.csr`);
    await call(
      ...["ca", "-batch", "-notext", "-config", "ca.cnf", "-extensions", "authority", "-in", `${name}.csr`],
      ...["-out", `${name}.pem`, ...signer, "-keyfile", "root.key", "-startdate", "20230101000000Z", "-days", "2"],
    );
  }
  return { root: `${home}/root`, issuing: `${home}/issuing` };
}

/**
 * Returns a home folder whose NSS database trusts the web CA and holds `card`, if there is one.
 * A card with `pem` and `pemKey` comes from these files; any other is issued here, by `card.issuer` or the cluster's CA.
 * By default a card is valid both at the cluster's simulated time and at the browser's real time.
 */
export async function makeHome(folder, card) {
  const home = mkdtempSync(`${folder}/home-`);
  mkdirSync(`${home}/.pki/nssdb`, { recursive: true });
  const database = ["-d", `sql:${home}/.pki/nssdb`];
  const call = (program, ...args) => run(program, args, { cwd: home });
  await call("certutil", "-N", "--empty-password", ...database);
  await call("certutil", "-A", "-n", "web", "-t", "C,,", "-i", "../web-ca.pem", ...database);
  if (!card) return home;

  const { pem = "card.pem", pemKey = "card.key" } = card;
  if (!card.pem) await issueCard(home, card);
  await call("openssl", "pkcs12", "-export", "-in", pem, "-inkey", pemKey, "-passout", "pass:", "-out", "card.p12");
  await call("pk12util", "-i", "card.p12", "-W", "", ...database);
  return home;
}

async function issueCard(home, card) {
  const call = (program, ...args) => run(program, args, { cwd: home });
  const { number, key = "ec", validFrom = "20230101000000Z", issuer = "../cluster/ca/card" } = card;
  writeFileSync(`${home}/ca.cnf`, CARD_AUTHORITY);
  writeFileSync(`${home}/index`, "");
  const subject = `/CN=Card ${number}/serialNumber=${number}`;
  await call("openssl", "req", "-new", ...NEW_KEY[key], "-subj", subject, "-keyout", "card.key", "-out", "card.csr");
  await call(
    ...["openssl", "ca", "-batch", "-notext", "-config", "ca.cnf", "-in", "card.csr", "-out", "card.pem"],
    ...["-cert", `${issuer}.pem`, "-keyfile", `${issuer}.key`, "-startdate", validFrom, "-days", "2"],
  );
}
