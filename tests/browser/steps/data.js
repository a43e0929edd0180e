// Uses the log, the terminal, databases, volumes, drains, alerts and the metrics. It leaves PostgreSQL attached to the app.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { DOMAIN, MARKUP, TIMEOUT_MS, act, open, see, submit } from "../harness.js";

/** @typedef {import("../harness.js").Tester} Tester */
/** @typedef {import("playwright-core").Page} Page */

const ROWS = 2000;
/** More than the log aggregator keeps, so a page that pauses meanwhile has a gap. */
const FLOOD_LINES = 10_500;
/** Writes one line for each millisecond. */
const FLOOD = `start=\${EPOCHREALTIME/./}; while ((n < ${FLOOD_LINES})); do due=$(( (\${EPOCHREALTIME/./} - start) / 1000 ))
  while ((n < due && n < ${FLOOD_LINES})); do echo "GET /products/shoes?page=2 status=200 duration=12ms flood $((++n))"; done; sleep 0.02; done`;
/** The flood's duration: the page must keep up on one CPU. Unlike delays, CPU time does not depend on other tests. */
const MAX_CPU_SECONDS = FLOOD_LINES / 1000;
const SECRET = "token-of-a-receiver";
/** The platform's own routers respond to it with status 404. */
const RECEIVER = `http://nowhere.${DOMAIN}/${SECRET}`;

const button = (/** @type {Page} */ page, /** @type {string} */ name) => page.getByRole("button", { name, exact: true });
const lines = (/** @type {Page} */ page) => page.locator("#log-lines > div").evaluateAll((all) => all.map((row) => row.lastChild?.textContent));

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function logs(tester, page) {
  const run = (/** @type {string[]} */ ...args) => tester.flynn("-a", tester.app, "run", "-d", "--", ...args);
  // The jobs of earlier runs against the same platform wrote other marks.
  const mark = `mark-${Date.now()}`;
  const write = (/** @type {string} */ text) => run("printf", `${mark} %s\\n`, text, text);
  await open(page, "Logs");
  await submit(page, "Filter", { Text: mark.toUpperCase() });
  await write(`\x1b[31m${MARKUP}\x07`);
  await see(page, "2 lines");
  assert.equal(await page.locator("#log-lines .ansi-1").count(), 2);

  const setHidden = (/** @type {boolean} */ value) => page.evaluate((value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, value);
  await setHidden(true);
  await write("[error] hidden");
  await setHidden(false);
  await see(page, "4 lines");
  await page.route("**/logs/stream*", (route) => route.abort());
  await page.evaluate(() => stop());
  await see(page, "Reconnecting");
  await write("disconnected");
  await page.unrouteAll();
  await see(page, "6 lines");
  const written = [`${MARKUP}\ufffd`, "[error] hidden", "disconnected"].flatMap((text) => [`${mark} ${text}`, `${mark} ${text}`]);
  assert.deepEqual(await lines(page), written);
  await button(page, "Pause").click();
  await page.getByLabel("Level").selectOption("error");
  await see(page, "2 of 6 lines");
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Download the lines").click()]);
  assert.match(readFileSync(await download.path(), "utf8"), /^(\S+Z run\.\w{8} mark-\d+ \[error\] hidden\n){2}$/);
  await page.getByLabel("Level").selectOption("");

  const busy = await tester.newVisitor({ storageState: await page.context().storageState() });
  await busy.goto(`/apps/${tester.app}/logs?type=(one-off)`);
  await see(busy, `${mark} disconnected`);
  const session = await busy.context().newCDPSession(busy);
  await session.send("Performance.enable", { timeDomain: "threadTicks" });
  await run("bash", "-c", FLOOD);
  await busy.evaluate(async ({ last, timeout }) => {
    const deadline = performance.now() + timeout;
    while (!document.getElementById("log-lines")?.lastChild?.textContent?.endsWith(last) && performance.now() < deadline) {
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }, { last: `flood ${FLOOD_LINES}`, timeout: TIMEOUT_MS });
  const cpuSeconds = (await session.send("Performance.getMetrics")).metrics.find(({ name }) => name === "TaskDuration")?.value ?? 0;
  console.log(`${FLOOD_LINES} log lines at 1,000 a second took ${cpuSeconds.toFixed(1)} s of the page's CPU time`);
  assert(cpuSeconds > 0 && cpuSeconds < MAX_CPU_SECONDS);
  const numbers = (await lines(busy)).map((line) => Number(line?.split(" ").at(-1)));
  assert.deepEqual(numbers, Array.from({ length: ROWS }, (_, index) => FLOOD_LINES - ROWS + 1 + index));
  await busy.context().close();

  await button(page, "Resume").click();
  await see(page, "Lines may be missing here.");
  assert.deepEqual(await lines(page), written);
  await Promise.all([page.waitForEvent("load"), page.getByLabel("Period").selectOption("15m")]);
  await see(page, "Search finished");
  assert.deepEqual(await lines(page), written);
  await act(page, "Log requests");
  assert.equal((await tester.api("GET", `/apps/${tester.app}/log/router`)).enabled, true);
  await act(page, "Stop logging requests");
  // The crawl looks for this line.
  await write(MARKUP);
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function terminal(tester, page) {
  const type = async (/** @type {string} */ line) => {
    await page.keyboard.insertText(line);
    await page.keyboard.press("Enter");
  };
  await open(page, "Terminal");
  const refusal = await page.evaluate(() => new Promise((resolve) => {
    const socket = new WebSocket(`${location.href.replace("http", "ws")}/socket`);
    socket.onopen = () => socket.send(JSON.stringify({ token: "wrong", job: "", command: "", columns: 80, rows: 24 }));
    socket.onmessage = ({ data }) => resolve(data);
  }));
  assert.match(String(refusal), /"failed".*earlier session/);

  await button(page, "Connect").click();
  await see(page, "Connected to web.1");
  // The output is larger than the socket's window.
  await type("seq 60000; echo $((6 * 7)) in $FLYNN_PROCESS_TYPE");
  await see(page, "42 in web");
  await page.context().grantPermissions(["clipboard-write", "clipboard-read"]);
  await page.evaluate(() => navigator.clipboard.writeText("echo pasted $((2 + 3))"));
  await page.keyboard.press("Control+v");
  await page.keyboard.press("Enter");
  await see(page, "pasted 5");
  await page.keyboard.press("Control+m");
  await page.keyboard.press("Enter");
  await see(page, "Disconnected");

  await page.getByLabel("Job", { exact: true }).selectOption("");
  await page.getByLabel("Command", { exact: true }).fill("sh -c 'echo got $0; exec sleep 600' $(id);");
  await button(page, "Connect").click();
  await see(page, "got $(id);");
  await open(page, "Data");
  const isRunning = (/** @type {{ args?: string[], state: string }} */ job) => job.args?.includes("$(id);") && job.state !== "down";
  const deadline = Date.now() + TIMEOUT_MS;
  while ((await tester.api("GET", `/apps/${tester.app}/jobs`)).some(isRunning)) {
    assert(Date.now() < deadline, "the job outlives its terminal");
    await page.waitForTimeout(200);
  }
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function database(tester, page) {
  const sql = async (/** @type {string} */ text) => (await tester.flynn("-a", tester.app, "pg", "psql", "--", "-Atc", text)).trim();
  const confirmation = { [`Type ${tester.app} to confirm`]: tester.app };
  await act(page, "Add PostgreSQL", {}, "Add database");
  await see(page, "Its URL is in DATABASE_URL.");
  await page.getByRole("link", { name: "Manage" }).click();
  // Its dump is larger than a form may be.
  await sql("CREATE TABLE notes AS SELECT md5(n::text) FROM generate_series(1, 80000) n");
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Download").click()]);
  const dump = readFileSync(await download.path());
  assert(dump.length > 1 << 20);
  await act(page, "Reset", confirmation);
  await see(page, "All data was deleted.");

  await button(page, "Restore a dump").click();
  const dialog = page.locator("dialog[open]");
  const choose = (/** @type {Buffer} */ buffer) => dialog.getByLabel("Dump").setInputFiles({ name: "notes.dump", mimeType: "application/octet-stream", buffer });
  await choose(dump.subarray(0, 5000));
  await dialog.getByLabel("to confirm").fill(tester.app);
  tester.expectsFailures = true;
  await dialog.getByRole("button", { name: "Restore" }).click();
  await see(dialog, "Nothing was restored.");
  const action = (await dialog.locator("form").getAttribute("action")) ?? "";
  const headers = { "Upload-Fields": `confirm=${tester.app}` };
  assert.equal(await page.evaluate(async ({ action, headers }) => (await fetch(action, { method: "POST", headers, body: "x" })).status, { action, headers }), 403);
  tester.expectsFailures = false;
  await choose(dump);
  await submit(page, "Restore");
  await see(page, "The dump was restored.");
  assert.equal(await sql("SELECT count(*) FROM notes"), "80000");
}

/**
 * Starts on the page of the app's database.
 * @param {Tester} tester
 * @param {Page} page
 */
async function server(tester, page) {
  const database = page.url();
  await page.locator("#server").getByRole("link").click();
  await see(page, "Accepts writes");
  await act(page, "Turn off growth", {}, "Turn off");
  await see(page, "The disk now keeps its size.");
  await act(page, "Turn on growth", {}, "Turn on");
  await see(page, "The disk now grows before it fills.");
  await act(page, "Resize", { Disk: MARKUP });
  await see(page, "Enter a size with a unit");
  await button(page, "Cancel").click();
  await page.locator("main").getByRole("link", { name: "Settings", exact: true }).click();
  await submit(page, "Save and restart", { work_mem: MARKUP });
  await see(page, "invalid value");

  await page.goto(database);
  await act(page, "Move or upgrade", { "Maximum pause": "5m", "Give it a server of its own": true, "Only rehearse": true }, "Start");
  await see(page, "Expect a pause of");
  await see(page.locator("#operation h2"), "Complete");
  await page.goto("/databases");
  await see(page.locator("#servers"), "Can grow to");
  assert.equal(await page.locator("#server-mariadb, #server-mongodb").count(), 0);
}

/**
 * The actions that deploy use an app without jobs, whose deployments take no time.
 * @param {Tester} tester
 * @param {Page} page
 */
async function removals(tester, page) {
  const app = `${tester.app}-ledger`;
  const confirmation = { [`Type ${app} to confirm`]: app };
  const release = () => tester.api("GET", `/apps/${app}/release`);
  await tester.api("POST", "/apps", { name: app });
  await page.goto(`/apps/${app}/data`);
  await act(page, "Add PostgreSQL", { "Name (optional)": MARKUP }, "Add database");
  await see(page, "Enter a letter followed by");
  await submit(page, "Add database", { "Name (optional)": "books" });
  const first = (await release()).env.BOOKS_URL;
  await page.getByRole("link", { name: "Manage" }).click();
  await page.getByRole("link", { name: "Rotate", exact: true }).click();
  await submit(page, "Rotate", {});
  const second = (await release()).env.BOOKS_URL;
  assert(second.startsWith("postgres://") && second !== first);
  await act(page, "Remove", confirmation);
  assert.equal((await release()).env?.BOOKS_URL, undefined);
  await act(page, "Restore");
  tester.secrets.push((await release()).env.PGPASSWORD);

  await act(page, "Add a volume", { Path: "/etc" }, "Add volume");
  await see(page, "would hide files");
  await submit(page, "Add volume", { Path: "/data" });
  await act(page, "Resize", { "New size": "2GB" });
  assert.equal((await release()).processes.web.volumes[0].size, 2 ** 31);
  await act(page, "Remove", confirmation);
  await see(page, "No volumes");
  await act(page, "Add a volume", { Path: `/${MARKUP}` }, "Add volume");
  await see(page.getByRole("table").last(), MARKUP);
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function upload(tester, page) {
  const { app } = tester;
  await page.goto(`/apps/${app}/data`);
  await act(page, "Add a volume", { Path: "/data" }, "Add volume");
  await page.getByRole("button", { name: "Upload a file", exact: true }).click();
  const dialog = page.locator("dialog[open]");
  const [job, content] = [await dialog.getByLabel("Job", { exact: true }).inputValue(), "line\n".repeat(20_001)];
  await dialog.getByLabel("File", { exact: true }).setInputFiles({ name: "note.txt", mimeType: "text/plain", buffer: Buffer.from(content) });
  await submit(page, "Upload");
  assert.equal(await tester.flynn("-a", app, "exec", job, "cat", "/data/note.txt"), content);
  await act(page.locator("#volumes"), "Remove", { [`Type ${app} to confirm`]: app });
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function receivers(tester, page) {
  tester.secrets.push(SECRET);
  await page.goto(`/apps/${tester.app}/drains`);
  await act(page, "Add a drain", { URL: MARKUP }, "Add drain");
  await page.locator("[aria-invalid][name=url]").waitFor();
  await submit(page, "Add drain", { URL: RECEIVER, Format: "json" });
  assert(!(await page.content()).includes(SECRET));
  await act(page, "Remove");
  await see(page, "No drains");

  await open(page, "Alerts");
  await act(page, "Add a webhook", { URL: RECEIVER }, "Add channel");
  await act(page, "Add deployments");
  await see(page, "Alerts and deployments");
  await act(page, "Send test");
  await see(page.locator("dialog[open]"), "404");
  await button(page, "Cancel").click();
  await act(page, "Remove");

  await page.goto("/cluster/drains");
  await act(page, "Allow a network", { Network: "10.251.0.0/24" }, "Allow network");
  await act(page.getByRole("listitem").filter({ hasText: "10.251.0.0/24" }), "Remove");
  await see(page, "is no longer allowed");
  await open(page, "Databases");
  await page.getByRole("link", { name: "postgres", exact: true }).click();
  await see(page, "Accepts writes");
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function metrics(tester, page) {
  await page.goto(`/apps/${tester.app}/metrics`);
  await page.getByRole("img", { name: "Memory over time" }).hover();
  await see(page.locator(".chart-values"), /\d [KM]B/);
  assert.equal(await page.locator("main [style]").count(), 0);
  await see(page.locator(".plot .times").first(), /^\d\d:(00|15|30|45)$/);
  assert((await page.locator("line.marker").count()) > 0);
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
export default async function (tester, page) {
  await page.goto(`/apps/${tester.app}`);
  for (const part of [logs, terminal, database, server, removals, upload, receivers, metrics]) {
    const started = performance.now();
    await part(tester, page);
    console.log(`  ${part.name}: ${Math.round((performance.now() - started) / 1000)} s`);
  }
}
