// Usage: visit.js PROFILE URL. Opens a page as the visitor whose cache is in the directory PROFILE. Prints the page's
// text, and `(cached)` if the browser already had the document.

import { require } from "./harness.js";

/** @type {typeof import("playwright-core")} */
const { chromium } = require("playwright-core");

/** The `transferSize` of a response without a body, as Resource Timing defines it. */
const HEADER_SIZE = 300;

const [profile, url] = process.argv.slice(2);
if (!profile || !url) throw new Error("usage: visit.js PROFILE URL");

const args = ["--host-resolver-rules=MAP *.localhost 127.0.0.1, MAP * ~NOTFOUND", "--disable-gpu"];
const context = await chromium.launchPersistentContext(profile, { executablePath: "/usr/bin/chromium", args });
try {
  const page = await context.newPage();
  await page.goto(url);
  const text = await page.locator("body").innerText();
  const transferred = await page.evaluate(() => {
    const [navigation] = performance.getEntriesByType("navigation");
    return /** @type {PerformanceNavigationTiming} */ (navigation).transferSize;
  });
  console.log(transferred <= HEADER_SIZE ? `${text} (cached)` : text);
} finally {
  await context.close();
}
