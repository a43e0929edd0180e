// Pages report a lost connection and an unavailable controller, and recover without a reload by the visitor.

import assert from "node:assert/strict";

import { see } from "../harness.js";

const KILL_INTERVAL_MS = 250;
/** Long enough for an event to arrive before the page has loaded. */
const SCRIPT_DELAY_MS = 3000;

/**
 * @param {import("../harness.js").Tester} tester
 * @param {import("playwright-core").Page} page
 */
export default async function (tester, page) {
  assert(process.env.FLYNN_HOST_PID, "this step kills processes, so it needs a test host with its own PID namespace");
  tester.expectsFailures = true;
  await page.route("**/environment.js", (route) => page.waitForTimeout(SCRIPT_DELAY_MS).then(() => route.continue()));
  await page.goto(`/apps/${tester.app}/environment`);
  await page.unrouteAll();
  await page.context().setOffline(true);
  await see(page, "The connection is lost.");
  await tester.flynn("-a", tester.app, "env", "set", "SET_WHILE_OFFLINE=1");
  await page.context().setOffline(false);
  await see(page, "SET_WHILE_OFFLINE");
  await page.locator("#offline").waitFor({ state: "hidden" });

  const second = await page.context().newPage();
  // It fails while the host has not restarted the controller.
  const kill = () => tester.onHost("pkill", "-KILL", "--full", "^/bin/flynn-component controller$").catch(() => "");
  const killer = setInterval(kill, KILL_INTERVAL_MS);
  try {
    await see(page, "The controller is unavailable.");
    assert.equal((await second.goto(`/apps/${tester.app}`))?.status(), 503);
    await second.getByRole("heading", { name: "The controller is unavailable" }).waitFor();
  } finally {
    clearInterval(killer);
  }
  await second.getByRole("navigation", { name: "Sections" }).waitFor();
  await page.locator("#offline").waitFor({ state: "hidden" });
  await second.close();
}
