// Runs the steps against a platform. Usage: node run.js [STEP…]

import assert from "node:assert/strict";
import { mkdirSync } from "node:fs";

import { Tester } from "./harness.js";

/** Later steps use the apps and the data of earlier ones. */
const STEPS = ["pages", "data", "admin", "cron", "forges", "crawl", "hostile", "image", "templates", "many", "outage"];

const tester = await Tester.launch();
try {
  const page = await tester.firstAdmin();
  for (const name of process.argv.length > 2 ? process.argv.slice(2) : STEPS) {
    const started = performance.now();
    const { default: step } = await import(`./steps/${name}.js`);
    await step(tester, page);
    console.log(`step ${name}: ${Math.round((performance.now() - started) / 1000)} s`);
    assert.deepEqual(tester.problems, []);
  }
} catch (error) {
  const directory = process.env.FLYNN_FAILURE_SCREENSHOTS;
  for (const [index, page] of tester.browser.contexts().flatMap((context) => context.pages()).entries()) {
    console.error(`${page.url()} shows:\n${(await page.locator("body").innerText()).slice(0, 3000)}\n`);
    if (!directory) continue;
    mkdirSync(directory, { recursive: true });
    await page.screenshot({ path: `${directory}/failure-${index}.png`, fullPage: true });
  }
  console.error(tester.problems.join("\n"));
  throw error;
} finally {
  await tester.browser.close();
}
