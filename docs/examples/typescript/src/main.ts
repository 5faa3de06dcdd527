// Logs a person in at `tidemark dev`, checks the token and logs out.

import { ADDRESS, connectToDev, SCOPE } from "./dev.js";
import { reason } from "./login.js";

const dev = await connectToDev(process.env.CONTROLS ?? "http://127.0.0.1:8401");
try {
  const login = await dev.logIn(dev.person.password);
  console.log("logged in as", login.account);
  const token = await dev.backEnd.checkToken(login.accessToken, SCOPE);
  console.log("the token belongs to", token?.userId);
  await dev.frontEnd.logout(login.accessToken, ADDRESS);
  console.log("logged out");
} catch (error) {
  console.error(reason(error), String(error));
  process.exitCode = 1;
} finally {
  dev.close();
}
