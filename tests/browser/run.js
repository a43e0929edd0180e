// Runs the steps against a platform. Usage: node run.js [STEP…]

import assert from "node:assert/strict";
import { mkdirSync } from "node:fs";

import { ADMIN, Tester, submit } from "./harness.js";

/** Later steps use the apps and the data of earlier ones. */
const STEPS = ["pages", "data", "admin", "cron", "forges", "crawl", "hostile", "image", "many", "outage"];

/**
 * Creates the first admin with the installation's link. Without a link, the admin must exist.
 * @param {Tester} tester
 */
async function firstAdmin(tester) {
  const link = process.env.SETUP_URL;
  if (!link) return tester.logIn(ADMIN);
  const page = await tester.newVisitor();
  await page.goto(link);
  await submit(page, "Create account", { Email: ADMIN.email, Password: ADMIN.password });
  assert.equal(new URL(page.url()).pathname, "/new");
  return page;
}

const tester = await Tester.launch();
try {
  const page = await firstAdmin(tester);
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
