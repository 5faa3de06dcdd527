// The people of deploy/demo/accounts.csv, and a second administrator for their first firm.

import { readFileSync } from "node:fs";

const person = (id, email, card, cardPassword) => ({
  id,
  email,
  card: card && { number: card },
  cardPassword,
  password: `${[...id].reverse().join("")} harbour lights at dusk`,
  base: id[6] === "A" ? "/dms" : "",
});

export const chan = person("C00001U1", "chan.tm@harbour.example", "K100000011", "ferry pier seven");
export const wong = person("C00001U2", "wong.sm@harbour.example", "K100000012", "tram to north point");
export const lee = person("C00001U3", "lee.ky@harbour.example");
export const ho = person("C00001U4", undefined, "K100000014", "rain on the peak");
export const ng = person("C00001U5", "ng.ck@harbour.example", "K100000015", "kites above tai po");
export const cheung = person("C00001A1", "cheung.ml@harbour.example", "K100000016", "lanterns in autumn");
export const sit = person("C00001A2", "sit.wy@harbour.example", "K100000017", cheung.cardPassword);
export const lau = person("C00002U1", "lau.ps@lionrock.example", "K100000021", "noon day gun salute");
export const yip = person("C00002U2", "yip.hc@lionrock.example");
export const mak = person("C00002A1", "mak.kw@lionrock.example", "K100000023", "stairs of ladder street");
export const tam = person("C00003U1", "tam.sf@peak.example", "K100000031", "cable car in the fog");

// Most real cards have RSA keys.
cheung.card.key = "rsa";

export function accountsCsv(demoFile) {
  const demo = readFileSync(demoFile, "utf8");
  const hash = demo.match(new RegExp(`${cheung.card.number},(.*)`))[1];
  return `${demo}C00001,${sit.id},da,Sit Wing Yan,${sit.email},${sit.card.number},${hash}\n`;
}
