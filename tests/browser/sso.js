// Logs in to a dashboard through a real OpenID provider, and approves a login of the command line.
// The dashboard's test `sso` starts it: it reads the issuer from stdout, and sends the output of `flynn login` to stdin.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";

import { Tester, open, see, submit } from "./harness.js";
import { signInAtProvider, startProvider } from "./provider.js";

const { DASHBOARD_URL = "", DASHBOARD_ADDRESS, CLIENT_SECRET = "" } = process.env;

const lines = createInterface({ input: process.stdin })[Symbol.asyncIterator]();
/**
 * The part of the command line's next line that matches.
 * @param {RegExp} pattern
 */
async function read(pattern) {
  const { value = "" } = await lines.next();
  return pattern.exec(value)?.[0] ?? assert.fail(`flynn login printed: ${value}`);
}

const { issuer, server } = await startProvider(CLIENT_SECRET, `${DASHBOARD_URL}/login/sso/callback`);
console.log(issuer);
const tester = await Tester.launch(`MAP ${new URL(DASHBOARD_URL).host} ${DASHBOARD_ADDRESS}, MAP 127.0.0.1 127.0.0.1`);
const page = await tester.newVisitor();
try {
  const code = await read(/[0-9A-F]{4}-[0-9A-F]{4}/);
  // The visitor has no session, and must return to this page after the provider's forms.
  await page.goto(await read(/^http.*/));
  await page.getByRole("button", { name: "Log in with single sign-on" }).click();
  await signInAtProvider(page, "ada");
  await page.waitForURL(`${DASHBOARD_URL}/**`);
  assert.equal(new URL(page.url()).pathname, "/login/cli");
  await see(page, code);
  await submit(page, "Approve", { "I ran flynn login myself, and it shows this code": true });
  await read(/^Logged in .* as ada@example\.com/);

  await open(page, "Teams");
  await page.locator('main a[href="/teams/shop"]').first().waitFor();
  assert.deepEqual(tester.problems, []);
} catch (error) {
  console.error(`${page.url()} shows:\n${await page.locator("body").innerText()}\n${tester.problems.join("\n")}`);
  throw error;
} finally {
  await tester.browser.close();
  server.closeAllConnections();
  server.close();
  process.stdin.destroy();
}
