// Deploys a template, and reviews an uploaded compose file. The registry of the step `image` serves the template's image.

import assert from "node:assert/strict";

import { MARKUP, open, see, submit } from "../harness.js";
import { allFindings } from "../inspect.js";

/**
 * @param {import("../harness.js").Tester} tester
 * @param {import("playwright-core").Page} page
 */
export default async function (tester, page) {
  const follow = (/** @type {string | RegExp} */ name) => Promise.all([page.waitForEvent("load"), page.getByRole("link", { name }).click()]);
  await page.goto("/new/templates");
  await submit(page, "Search", { "Search templates": "bookmark" });
  await follow(/^linkding/);
  await submit(page, "Deploy", { "Project name": `${tester.app}-links`, admin_user: MARKUP });
  await page.locator("#revision-1, #failure").waitFor();
  assert.deepEqual(await page.locator("#failure").allInnerTexts(), []);
  const [app] = await Promise.all([page.context().waitForEvent("page"), page.getByRole("link", { name: "Open app" }).click()]);
  await see(app, "Hello from Flynn");
  await app.close();
  await follow("Show credentials");
  await see(page.locator("#credentials"), MARKUP);
  assert.deepEqual(await allFindings(page), []);

  await open(page, "Projects");
  await follow("Deploy a compose file");
  const buffer = Buffer.from("\ufeffservices:\r\n  web:\r\n    image: hello:1\r\n", "utf16le");
  await page.getByLabel("Upload compose file").setInputFiles({ name: "compose.yaml", mimeType: "text/plain", buffer });
  await page.locator('[name="compose"]:valid').waitFor();
  await submit(page, "Review plan", { "Project name": `${tester.app}-file` });
  await see(page.locator("#plan"), "image hello:1");
  await page.getByLabel(".env (optional)").fill("A=1");
  await see(page, "Review plan");
}
