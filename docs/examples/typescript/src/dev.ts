// A running `tidemark dev`: its settings, its controls and its first person. Not for production.

import { connect } from "./channel.js";
import { BackEnd, FrontEnd } from "./login.js";
import { AuthService, TokenService } from "./protos.js";

export const ADDRESS = "192.0.2.1";
export const SCOPE = "online-functions";

type Caller = Record<"address" | "certificate" | "key", string>;

interface Description extends Record<"server_name" | "service_config" | "ca", string> {
  front_end: Caller;
  back_end: Caller;
  people: [Record<"user_id" | "password" | "option", string>];
}

export async function connectToDev(controls: string) {
  async function control(method: string, path: string): Promise<unknown> {
    const response = await fetch(controls + path, { method, signal: AbortSignal.timeout(120_000) });
    if (!response.ok) throw new Error(`${method} ${path}: ${await response.text()}`);
    return response.json();
  }

  const description = (await control("GET", "/")) as Description;
  const { server_name: serverName, service_config: serviceConfig, ca, people: [person] } = description;
  const { front_end: front, back_end: back } = description;
  const files = (caller: Caller) => ({ serviceConfig, ca, cert: caller.certificate, key: caller.key });
  const frontEnd = new FrontEnd(connect(AuthService, `dns:///${front.address}`, serverName, files(front)));
  const backEnd = new BackEnd(connect(TokenService, `dns:///${back.address}`, serverName, files(back)));

  async function logIn(password: string) {
    const { loginId } = await frontEnd.beginLogin(person.user_id, person.option, password, ADDRESS);
    // In production, the person reads this code from their app.
    const { code } = (await control("POST", `/people/${person.user_id}/code`)) as { code: string };
    return frontEnd.verifyFactor(loginId, code, ADDRESS);
  }

  function close() {
    frontEnd.client.close();
    backEnd.client.close();
  }

  return { frontEnd, backEnd, person, control, logIn, close };
}
