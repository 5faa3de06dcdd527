// A suite on the real clock, with a site for OpenID Connect clients.

import { after, before } from "node:test";
import { wong } from "../support/people.js";
import { REAL_TIME, suite } from "../support/suite.js";
import { Site } from "./site.js";

/** Returns the options of a test that needs these clients. scripts/portal lists the missing ones. */
export function needs(...clients) {
  const missing = clients.filter((name) => process.env.PORTAL_MISSING.split(" ").includes(name));
  return { skip: missing.length > 0 && `${missing.join(" and ")} could not be installed` };
}

/** Like `suite`, but `declare` also receives the `site`, and Wong has set up 2FA. */
export function clientSuite(name, declare) {
  suite(name, REAL_TIME, ({ deployment, visit }) => {
    const site = new Site(deployment);
    before(async () => {
      await site.start();
      // Other suites check the set-up pages for accessibility, which takes most of the time.
      await (await visit(wong, { audited: false })).setUp({ channel: "email" });
    });
    after(() => site.stop());
    declare({ deployment, visit, site });
  });
}
