// A browser, a platform, and what the steps share. Any console error, CSP violation or request to another site is a failure.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { request } from "node:https";
import { createRequire } from "node:module";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

/** @typedef {import("playwright-core").Page} Page */
/** @typedef {import("playwright-core").Locator} Locator */

// Unlike `import`, this finds packages through NODE_PATH, outside the repository.
export const require = createRequire(import.meta.url);
/** @type {typeof import("playwright-core")} */
const { chromium } = require("playwright-core");

/** The platform's host, if the steps run on another machine. The browser always runs in the host's network. */
const { FLYNN_HOST_IP: HOST_IP = "127.0.0.1", FLYNN_HOST_PID: HOST_PID } = process.env;

export const DOMAIN = "flynn.localhost";
export const ADMIN = { email: "admin@example.com", password: "correct horse battery" };
/** Text that leaves an element with `data-markup` wherever it is not escaped. */
export const MARKUP = `"'></textarea></title><b data-markup>x</b>`;
/** Builds and deployments are slow on a busy machine. */
export const TIMEOUT_MS = 120_000;

export class Tester {
  /** @type {string[]} */
  problems = [];
  /** @type {string[]} Values that no viewer may receive. */
  secrets = [ADMIN.password];
  /** The app that the first step deploys from the example of a static site. */
  app = process.env.FLYNN_APP ?? "shop";
  url = process.env.DASHBOARD_URL ?? `https://dashboard.${DOMAIN}`;
  /** Whether failed requests are expected, as while the controller is down. */
  expectsFailures = false;

  /** @param {import("playwright-core").Browser} browser */
  constructor(browser) {
    this.browser = browser;
  }

  /** @param {string} [hosts] The rules for the hosts that the browser may resolve. */
  static async launch(hosts = "MAP *.localhost 127.0.0.1, MAP localhost 127.0.0.1") {
    const args = [`--host-resolver-rules=${hosts}, MAP * ~NOTFOUND`, "--disable-gpu"];
    const executablePath = HOST_PID ? fileURLToPath(new URL("chromium-on-host.sh", import.meta.url)) : "/usr/bin/chromium";
    return new Tester(await chromium.launch({ executablePath, args }));
  }

  /**
   * A page in a new profile, without a session.
   * @param {import("playwright-core").BrowserContextOptions} [options]
   */
  async newVisitor(options) {
    const viewport = { width: 1280, height: 800 };
    const context = await this.browser.newContext({ baseURL: this.url, ignoreHTTPSErrors: true, viewport, ...options });
    context.setDefaultTimeout(TIMEOUT_MS);
    context.on("page", (page) => this.watch(page));
    return context.newPage();
  }

  /** @param {Page} page */
  watch(page) {
    const report = (/** @type {string} */ problem) => {
      if (page.url().startsWith(this.url)) this.problems.push(`${page.url()}: ${problem}`);
    };
    page.on("pageerror", (error) => report(error.message));
    page.on("console", (message) => {
      // Chromium and htmx log every failed request, also a rejected form or one that a navigation aborts. Requests are checked below.
      const isRequest = /^(Failed to load resource|Response Status Error|htmx:(afterRequest|send|responseError))/.test(message.text());
      if (message.type() === "error" && !isRequest) report(message.text());
    });
    page.on("requestfailed", (sent) => {
      const cause = sent.failure()?.errorText;
      if (cause !== "net::ERR_ABORTED" && !this.expectsFailures) report(`${cause} for ${sent.url()}`);
    });
    page.on("response", (response) => {
      const isRefusal = response.request().isNavigationRequest() && response.status() < 500;
      if (response.status() >= 400 && !isRefusal && !this.expectsFailures) report(`${response.status()} from ${response.url()}`);
    });
    page.on("request", (sent) => {
      if (!sent.isNavigationRequest() && !sent.url().startsWith(this.url)) report(`requested ${sent.url()}`);
    });
  }

  /** Creates the first admin with the installation's link. Without a link, the admin must exist. */
  async firstAdmin() {
    const link = process.env.SETUP_URL;
    if (!link) return this.logIn(ADMIN);
    const page = await this.newVisitor();
    await page.goto(link);
    await submit(page, "Create account", { Email: ADMIN.email, Password: ADMIN.password });
    assert.equal(new URL(page.url()).pathname, "/new");
    return page;
  }

  /** @param {{ email: string, password: string }} user */
  async logIn({ email, password }) {
    const page = await this.newVisitor();
    await page.goto("/login");
    await submit(page, "Log in", { Email: email, Password: password });
    await page.getByRole("button", { name: "Log out" }).waitFor();
    return page;
  }

  /**
   * Runs a program on the platform's host, and returns its output.
   * @param {string[]} command
   */
  async onHost(...command) {
    const [program, ...args] = HOST_PID ? ["nsenter", `--target=${HOST_PID}`, "--mount", "--net", "--pid", "--", ...command] : command;
    const { stdout } = await promisify(execFile)(program, args, { timeout: TIMEOUT_MS, maxBuffer: 1 << 26 });
    return stdout;
  }

  /**
   * Runs the command line with the cluster key, and returns its output.
   * @param {string[]} args
   */
  flynn(...args) {
    return this.onHost(process.env.FLYNN ?? "flynn", ...args);
  }

  /**
   * Calls the controller with the cluster key, and returns the JSON of its response.
   * @param {string} method
   * @param {string} path
   * @param {unknown} [body]
   * @returns {Promise<any>}
   */
  api(method, path, body) {
    const host = `controller.${DOMAIN}`;
    const authorization = `Basic ${btoa(`:${process.env.FLYNN_KEY}`)}`;
    const headers = { host, authorization, accept: "application/json", "content-type": "application/json" };
    return new Promise((resolve, reject) => {
      const sent = request({ host: HOST_IP, servername: host, rejectUnauthorized: false, method, path, headers }, (response) => {
        const read = response.toArray().then((chunks) => Buffer.concat(chunks).toString());
        read.then((text) => {
          assert(response.statusCode === 200, `${method} ${path}: ${response.statusCode} ${text}`);
          return JSON.parse(text || "null");
        }).then(resolve, reject);
      });
      sent.on("error", reject).end(JSON.stringify(body));
    });
  }
}

/**
 * Fills fields by their labels, clicks a button, and waits for the next page. It uses the open dialog if there is one.
 * @param {Page | Locator} scope
 * @param {string} button
 * @param {Record<string, string | boolean>} [values]
 */
export async function submit(scope, button, values = {}) {
  const page = "page" in scope ? scope.page() : scope;
  const dialog = page.locator("dialog[open]");
  const within = (await dialog.count()) > 0 ? dialog : scope;
  const form = within.locator("form:visible").filter({ has: page.getByRole("button", { name: button, exact: true }) });
  for (const [label, value] of Object.entries(values)) {
    const field = form.getByLabel(label, { exact: true });
    if (typeof value === "boolean") await field.setChecked(value);
    else if (await field.evaluate((element) => element.tagName === "SELECT")) await field.selectOption(value);
    else await field.fill(value);
  }
  await Promise.all([page.waitForEvent("load"), form.getByRole("button", { name: button, exact: true }).click()]);
}

/**
 * Opens a dialog with one button and submits it with another, which by default has the same label.
 * @param {Page | Locator} scope
 * @param {string} opener
 * @param {Record<string, string | boolean>} [values]
 * @param {string} [button]
 */
export async function act(scope, opener, values = {}, button = opener) {
  await scope.getByRole("button", { name: opener, exact: true }).click();
  await submit(scope, button, values);
}

/**
 * The app's pages that are a tab of another section, with that section.
 * @type {Record<string, string>}
 */
const SECTION_OF_TAB = {
  Previews: "Deployments", Repository: "Deployments", "Log drains": "Logs", Alerts: "Metrics",
  Terminal: "Commands", Schedules: "Commands", Access: "Settings",
};

/**
 * Opens a page by the sidebar, and then by its tab if it has one. On a phone, it opens the menu first.
 * @param {Page} page
 * @param {string} name
 */
export async function open(page, name) {
  const link = (/** @type {string} */ navigation, /** @type {string} */ label) =>
    page.getByRole("navigation", { name: navigation, exact: true }).getByRole("link", { name: label, exact: true });
  const follow = (/** @type {Locator} */ target) => Promise.all([page.waitForEvent("load"), target.click()]);
  await page.waitForLoadState();
  const menu = page.getByRole("button", { name: "Menu", exact: true });
  if (await menu.isVisible()) await menu.click();
  const section = (await link("Sections", name).count()) > 0 ? undefined : SECTION_OF_TAB[name];
  await follow(link("Sections", section ?? name));
  if (section) await follow(link(section, name));
}

/**
 * Waits until the text is visible, without a reload.
 * @param {Page | Locator} scope
 * @param {string | RegExp} text
 */
export async function see(scope, text) {
  await scope.getByText(text).filter({ visible: true }).first().waitFor();
}
