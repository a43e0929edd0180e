// Checks of a single page: accessibility and layout, in both themes and at both widths.

import { require } from "./harness.js";

/** @typedef {import("playwright-core").Page} Page */
/** @type {typeof import("axe-core")} */
const { source } = require("axe-core");

export const WIDE = { width: 1280, height: 800 };
export const NARROW = { width: 375, height: 720 };

/**
 * The serious findings of axe-core, and content that is wider than the window.
 * @param {Page} page
 * @returns {Promise<string[]>}
 */
export async function findings(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(source);
  return page.evaluate(async () => {
    const { axe } = /** @type {{ axe: typeof import("axe-core") }} */ (/** @type {unknown} */ (window));
    // Preloading would request the style sheets again.
    const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
    const found = violations
      .filter(({ impact }) => impact === "serious" || impact === "critical")
      .map(({ id, nodes }) => `axe ${id}: ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`);
    const { scrollWidth, clientWidth } = document.documentElement;
    if (scrollWidth > clientWidth) found.push(`the page is ${scrollWidth} px wide in a window of ${clientWidth} px`);
    return found;
  });
}

/**
 * The findings in the light theme on a wide screen, and in the dark theme on a narrow one.
 * @param {Page} page
 */
export async function allFindings(page) {
  const found = await findings(page);
  await page.emulateMedia({ colorScheme: "dark" });
  await page.setViewportSize(NARROW);
  found.push(...(await findings(page)).map((finding) => `dark and narrow: ${finding}`));
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize(WIDE);
  return found;
}
