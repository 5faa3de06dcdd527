// Checks each distinct page with axe-core (WCAG 2.2 AA) and for overflow at 320 px, in both languages.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";

const { PORTAL_FULL, PORTAL_SCREENSHOTS } = process.env;
export const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
export const RULES = ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa", "wcag22aa"];
const PHONE = { width: 320, height: 640 };
export const DESKTOP = { width: 1100, height: 700 };

/** Runs in the page. Pages with the same description count as one. */
function describePage() {
  const all = (selector) => [...document.querySelectorAll(selector)];
  const path = location.pathname.replace(/(continue|requests)\/.*/, "$1").replace(/C\d{5}\w+/, "id");
  const parts = all("#notice, #secondary-banner, #closed, #function-status, #key, #issued-code, #card-link, #verdict, #wait, #application, #refusal, #return, #problem, #way-back, #gap, #happened, #earlier, #q-error, .hold, .fork, .error, .password button, main input, main table");
  return {
    language: document.documentElement.lang,
    title: document.title.replace(/ – .*|C\d{5}\w+/g, ""),
    shape: [path, ...parts.map((part) => part.name?.replace(/\d+/, "") || part.className || part.tagName)].join(" "),
    translation: document.querySelector("a[hreflang]")?.href,
  };
}

export class AccessibilityAudit {
  problems = [];
  /** The language of each page that was checked. */
  languages = [];
  #seen = new Set();

  async check(tab) {
    const { language, title, shape, translation } = await tab.page.evaluate(describePage);
    const key = `${title} ${shape}`;
    if (this.#seen.has(key)) return;
    this.#seen.add(key);
    await this.#checkShown(tab, title, language);
    // The card listener's page has both languages in one, and recovery codes are shown only once.
    if (!translation) return;

    const other = await tab.newTab();
    await other.page.goto(translation);
    const translated = await other.page.evaluate(describePage);
    if (translated.language === language) this.problems.push(`${title}: the language link does not change the language`);
    await this.#checkShown(other, title, translated.language);
    // Restores the language cookie.
    await other.page.goto(translated.translation);
    await other.page.close();
  }

  async #checkShown(tab, title, language) {
    const { page } = tab;
    this.languages.push(language);
    await tab.withScripts(async () => {
      await page.evaluate(AXE);
      for (const size of PORTAL_FULL ? [DESKTOP, PHONE] : [PHONE]) {
        const report = (problem) => this.problems.push(`${title} (${page.url()}, ${language}, ${size.width} px): ${problem}`);
        await page.setViewportSize(size);
        const { violations, passes, width } = await page.evaluate(async (runOnly) => {
          const found = await window.axe.run({ runOnly, preload: false, resultTypes: ["violations"] });
          return { violations: found.violations, passes: found.passes.length, width: document.documentElement.scrollWidth };
        }, RULES);
        for (const { id, nodes } of violations) report(`${id} at ${nodes.map((node) => node.target).join(", ")}`);
        if (passes === 0) report("axe-core checked nothing");
        if (width > size.width) report(`the content is ${width} px wide`);
        if (PORTAL_SCREENSHOTS) {
          const name = [title.replace(/\W+/g, "-"), process.pid, this.#seen.size, language, size.width].join("-");
          await page.screenshot({ path: `${PORTAL_SCREENSHOTS}/${name}.png`, fullPage: true, caret: "initial" });
        }
      }
    });
    await page.setViewportSize(DESKTOP);
  }
}
