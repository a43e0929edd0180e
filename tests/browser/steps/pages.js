// A newcomer's path: create an app from an example, watch its build, open it, add a domain, scale, change variables, roll back.

import assert from "node:assert/strict";

import { act, MARKUP, open, see, submit } from "../harness.js";

/** @typedef {import("../harness.js").Tester} Tester */
/** @typedef {import("playwright-core").Page} Page */

const SECRET = "a-secret-that-viewers-never-see";

/**
 * @param {Page} page
 * @param {string | RegExp} name
 */
async function follow(page, name) {
  await Promise.all([page.waitForEvent("load"), page.locator("main").getByRole("link", { name }).first().click()]);
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function create(tester, page) {
  await page.goto("/");
  await follow(page, "New app");
  await submit(page, "Create app", { "Repository URL": "https://example.com/shop", "App name": MARKUP });
  await see(page, "Use lowercase letters and digits");
  assert.equal(await page.getByLabel("App name").inputValue(), MARKUP);
  // The controller refuses this URL only after the app exists, which must not block the next attempt.
  await submit(page, "Create app", { "Repository URL": "file:///srv/shop", "App name": tester.app });
  assert.equal(await page.getByLabel("Repository URL").getAttribute("aria-invalid"), "true");

  await follow(page, /^Example/);
  await submit(page, "Create app", { "App name": tester.app });
  await see(page, `${tester.app} was created.`);
  await page.locator("#result").waitFor();
  await see(page.getByRole("region", { name: "Build output" }), /\w/);
  assert.equal(await page.locator("#result h2").textContent(), "Your app is live", await page.locator("#output").innerText());
  const [app] = await Promise.all([page.context().waitForEvent("page"), page.getByRole("link", { name: "Open app" }).click()]);
  await see(app, "Hello from Flynn");
  await app.close();
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function addDomain(tester, page) {
  const domain = `www.${tester.app}.localhost`;
  await open(page, "Domains");
  await act(page, "Add domain", { Domain: MARKUP });
  assert.equal(await page.getByLabel("Domain", { exact: true }).getAttribute("aria-invalid"), "true");
  await submit(page, "Add domain", { Domain: domain });
  await act(page, "Add domain", { Domain: `old.${tester.app}.localhost`, "Redirect to": domain });
  await see(page.locator("section").filter({ hasText: "Redirects to" }), "resolves to 127.0.0.1.");
  await see(page, "Public certificate authorities refuse this name");
  const [app] = await Promise.all([page.context().waitForEvent("page"), page.getByRole("link", { name: domain }).click()]);
  await see(app, "Hello from Flynn");
  await app.close();
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function changeVariables(tester, page) {
  const variables = async () => (await tester.api("GET", `/apps/${tester.app}/release`)).env ?? {};
  await open(page, "Environment");
  await act(page, "Add variable", { Name: "GREETING", Value: `${MARKUP}\nsecond line` }, "Add to changes");
  await act(page, "Paste .env", { Variables: `# comment\nPEM="a\nb"\nCOLOR=mine\n` }, "Add to changes");
  await see(page, "3 changes to deploy");
  assert.equal((await variables()).GREETING, undefined);
  page.once("dialog", (dialog) => void dialog.accept());
  await page.reload({ waitUntil: "commit" });
  await see(page, "3 changes to deploy");
  // A new login in another tab gives the session another form token.
  await page.locator("#review [name=_token]").evaluate((field) => field.setAttribute("value", "earlier"));

  // A colleague is faster. One of the variables conflicts, and the others must survive.
  await tester.flynn("-a", tester.app, "env", "set", "COLOR=theirs", `API_KEY=${SECRET}`, `NOTE=${MARKUP}`);
  tester.secrets.push(SECRET);
  await submit(page, "Deploy changes");
  await see(page, "Nothing was deployed");
  await submitRow(page, "#review", "Conflict", "Undo");
  await submitRow(page, "#variables", "NOTE", "Remove");
  await submit(page, "Deploy changes");
  await see(page, "From the current release, v3.");
  assert.doesNotMatch(await page.evaluate(() => JSON.stringify([localStorage, sessionStorage])), /GREETING/);
  assert.deepEqual(await variables(), { GREETING: `${MARKUP}\nsecond line`, PEM: "a\nb", COLOR: "theirs", API_KEY: SECRET });

  assert(!(await page.content()).includes(SECRET));
  for (const [name, value] of [["API_KEY", SECRET], ["GREETING", MARKUP]]) {
    await page.getByRole("listitem").filter({ hasText: name }).getByRole("button", { name: "Reveal" }).click();
    await see(page, value);
  }
  assert.equal(await page.locator("[data-markup]").count(), 0);

  await page.getByLabel("Search variables").fill("api_");
  assert.equal(await page.locator("#variables").getByRole("listitem").count(), 1);

  await open(page, "Deployments");
  await page.getByRole("listitem").filter({ has: page.getByText("v2", { exact: true }) }).getByRole("link", { name: "Roll back" }).click();
  await see(page.locator("#variables").getByRole("listitem").filter({ hasText: "GREETING" }), "Removed");
  await submit(page, "Roll back to v2");
  await page.getByRole("listitem").filter({ hasText: "Rollback from v3 to v2" }).getByText("Current", { exact: true }).waitFor();
  assert.deepEqual(await variables(), { COLOR: "theirs", API_KEY: SECRET, NOTE: MARKUP });
}

/**
 * Clicks a button in the row of a variable, and waits for the next page.
 * @param {Page} page
 * @param {string} card
 * @param {string} text
 * @param {string} name
 */
async function submitRow(page, card, text, name) {
  const row = page.locator(card).getByRole("listitem").filter({ hasText: text });
  await Promise.all([page.waitForEvent("load"), row.getByRole("button", { name }).click()]);
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
export default async function (tester, page) {
  await create(tester, page);
  await addDomain(tester, page);
  await changeVariables(tester, page);
  await open(page, "Overview");
  // Typing replaces the current number.
  await page.getByRole("button", { name: "Scale", exact: true }).click();
  await page.keyboard.type("2");
  assert.equal(await page.locator("dialog[open]").getByLabel("Number of jobs").inputValue(), "2");
  await submit(page, "Scale");
  await see(page, "2 of 2 up");
  await see(page, "Scaled web from 1 to 2");
}
