// Visits every page that the admin and a viewer can reach by links.

import assert from "node:assert/strict";

import { MARKUP } from "../harness.js";
import { allFindings } from "../inspect.js";

/** @typedef {import("../harness.js").Tester} Tester */
/** @typedef {import("playwright-core").Page} Page */

const VIEWER = { email: "viewer@example.com", password: "only looking around" };
const MAX_TRANSFER = 150_000;
/** The platform's own names for things, which users should not need to learn. */
const INTERNAL_WORD = /.{0,40}\b(slug|blobstore|artifact|formation|discoverd|voter).{0,40}/i;
/** Pages that differ only in an ID or a query's values are of one kind. */
const PAGES_PER_KIND = Number(process.env.PAGES_PER_KIND ?? 2);

/**
 * Calls `check` on each page, with its HTML and whether it is the first of its kind.
 * @param {Tester} tester
 * @param {Page} page
 * @param {(path: string, html: string, isFirst: boolean) => Promise<void>} check
 * @param {string[]} [start] The pages that are visited first.
 */
export async function crawl(tester, page, check, start = ["/", `/apps/${tester.app}`, "/apps/commits"]) {
  /** @type {{ name: string, meta: Record<string, string> }[]} */
  const apps = await tester.api("GET", "/apps");
  const skipped = apps.filter((app) => app.meta["flynn-system-app"] && app.name !== "controller").map((app) => `/apps/${app.name}/`);
  // All pages of the manual have one template.
  const isSkippedPage = (/** @type {string} */ path) => path.startsWith("/manual/") && path !== "/manual/guide/dashboard";
  const paths = new Set(start);
  const visits = new Map();
  for (const path of paths) {
    const kind = path.replace(/^\/(apps|teams|new\/templates)\/[^/?]+/, "/$1/NAME").replace(/\/[^/?]*\d[^/?]*/g, "/ID").replace(/=[^&]*/g, "");
    const count = visits.get(kind) ?? 0;
    const isMain = `${path}/`.startsWith(`/apps/${tester.app}/`) && !kind.includes("?") && !kind.includes("ID");
    if ((count >= PAGES_PER_KIND && !isMain) || isSkippedPage(path) || skipped.some((prefix) => `${path}/`.startsWith(prefix))) continue;
    visits.set(kind, count + 1);
    const response = await page.goto(path);
    assert.equal(response?.status(), 200, path);
    assert.equal(await page.locator("[data-markup]").count(), 0, `${path} interprets markup`);
    await check(path, await response.text(), count === 0);
    const links = await page.locator('a[href^="/"]:not([download])').evaluateAll((all) => all.map((link) => link.getAttribute("href") ?? ""));
    for (const link of links) paths.add(link.replace(/#.*/, ""));
  }
  return visits.size;
}

/**
 * The first internal word on the page or in its dialogs, with its context. Commands and programs' output may contain them.
 * @param {Page} page
 * @param {string} path
 */
async function internalWord(page, path) {
  // These pages are about the platform's components, and name them.
  if (/^\/(manual|cluster\/findings|databases\/postgres$|apps\/controller|\?.*system=true)/.test(path)) return undefined;
  const text = await page.evaluate(() => {
    const body = /** @type {HTMLElement} */ (document.body.cloneNode(true));
    for (const quoted of body.querySelectorAll("code, pre, samp, textarea, .audit :is(dl, [data-label])")) quoted.remove();
    for (const element of body.querySelectorAll("*")) element.prepend(" ");
    return body.textContent ?? "";
  });
  return INTERNAL_WORD.exec(text)?.[0];
}

/**
 * Puts markup into the fields that only git and the API can set.
 * @param {Tester} tester
 * @returns {Promise<string>} The page that shows the commit.
 */
async function plantMarkup(tester) {
  const { artifacts } = await tester.api("GET", `/apps/${tester.app}/release`);
  const app = await tester.api("POST", "/apps", { name: "commits", meta: { [MARKUP]: MARKUP } });
  const meta = { "git.commit": MARKUP, "git.message": MARKUP, "git.author": MARKUP };
  // Only an imported release, which has a date, may have such a variable name.
  const release = { app_id: app.id, artifacts, meta, env: { [MARKUP]: MARKUP }, created_at: new Date().toISOString() };
  const { id } = await tester.api("POST", "/releases", release);
  await tester.api("POST", `/apps/${app.id}/deploy`, { id });
  return "/apps/commits/deployments";
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
export default async function (tester, page) {
  const commitPage = await plantMarkup(tester);
  /** @type {string[]} */
  const withMarkup = [];
  /** @type {number[]} */
  const times = [];
  const kinds = await crawl(tester, page, async (path, _, isFirst) => {
    if ((await page.locator("main").textContent())?.includes(MARKUP)) withMarkup.push(path);
    const word = await internalWord(page, path);
    if (word) tester.problems.push(`${path} shows an internal word: ${word}`);
    if (!isFirst) return;
    times.push(await page.evaluate(() => {
      const [timing] = /** @type {PerformanceNavigationTiming[]} */ (performance.getEntriesByType("navigation"));
      return timing.responseStart - timing.requestStart;
    }));
    tester.problems.push(...(await allFindings(page)).map((finding) => `${path}: ${finding}`));
  });
  times.sort((a, b) => a - b);
  console.log(`${kinds} kinds of pages; first byte after ${times[times.length >> 1].toFixed(0)} ms (median), ${times.at(-1)?.toFixed(0)} ms (maximum)`);
  console.log(`markup is shown as text on ${withMarkup.join(" ")}`);
  assert(kinds >= 25 && [commitPage, "/account/keys", `/apps/${tester.app}/previews`].every((path) => withMarkup.includes(path)));

  const { code } = await tester.api("POST", "/invitations", { email: VIEWER.email, team: "default", role: "viewer" });
  await tester.api("POST", "/invite/accept", { code, password: VIEWER.password });
  const viewer = await tester.logIn(VIEWER);
  const { env } = await tester.api("GET", `/apps/${tester.app}/release`);
  const secrets = [...tester.secrets, process.env.FLYNN_KEY, env.PGPASSWORD];
  assert(secrets.every((secret) => secret?.length > 8));
  await crawl(tester, viewer, async (path, html) => {
    for (const secret of secrets) assert(!html.includes(secret), `${path} shows ${secret} to a viewer`);
    if (path.startsWith("/account")) return;
    const actions = await viewer.locator('main form[method="post"]').evaluateAll((all) => all.map((form) => form.getAttribute("action")));
    assert.deepEqual(actions, [], `${path} offers actions to a viewer`);
  });
  for (const path of ["/cluster/users", "/cluster/hosts", `/apps/${tester.app}/terminal`, `/apps/${tester.app}/drains`]) {
    assert.equal((await viewer.goto(path))?.status(), 403, path);
  }
  await viewer.context().close();

  const storageState = await page.context().storageState();
  for (const path of ["", "/metrics", "/terminal"]) {
    const fresh = await tester.newVisitor({ storageState });
    await fresh.goto(`/apps/${tester.app}${path}`);
    const bytes = await fresh.evaluate(() => performance.getEntries().reduce((sum, entry) => sum + Number("transferSize" in entry && entry.transferSize), 0));
    console.log(`first load of /apps/APP${path}: ${bytes} bytes`);
    assert(bytes > 0 && bytes < MAX_TRANSFER);
    await fresh.context().close();
  }
}
