// Accounts, access and the cluster's pages: a colleague is invited, secures the account, loses the password, and is removed.

import assert from "node:assert/strict";
import { createHmac, generateKeyPairSync } from "node:crypto";
import { readFile } from "node:fs/promises";

import { MARKUP, act, open, see, submit } from "../harness.js";

/** @typedef {import("../harness.js").Tester} Tester */
/** @typedef {import("playwright-core").Page} Page */

const PASSWORD = "a colleague's first password";
const NEW_PASSWORD = "a colleague's second password";

/**
 * The value that a page shows once. Its dialog is closed.
 * @param {Page} page
 */
async function takeSecret(page) {
  const secret = await page.locator("[data-secret] code").innerText();
  await page.getByRole("button", { name: "Done" }).click();
  return secret;
}

/**
 * The current code of an authenticator app (RFC 6238).
 * @param {string} key In Base32.
 */
function oneTimeCode(key) {
  const bits = [...key].map((letter) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(letter).toString(2).padStart(5, "0")).join("");
  const step = Buffer.alloc(8);
  step.writeUInt32BE(Math.floor(Date.now() / 30_000), 4);
  const tag = createHmac("sha1", Buffer.from((bits.match(/.{8}/g) ?? []).map((byte) => parseInt(byte, 2)))).update(step).digest();
  return String((tag.readUInt32BE(tag[19] & 0xf) & 0x7fffffff) % 1e6).padStart(6, "0");
}

/**
 * @param {Page} page
 * @param {string} text
 */
const row = (page, text) => page.getByRole("row").filter({ hasText: text }).first();

/**
 * Follows a link of the page's content.
 * @param {Page} page
 * @param {string} name
 */
async function follow(page, name) {
  await Promise.all([page.waitForEvent("load"), page.locator("main").getByRole("link", { name, exact: true }).click()]);
}

/**
 * Invites a colleague to the app, and returns their page.
 * @param {Tester} tester
 * @param {Page} page
 * @param {string} email
 */
async function inviteToApp(tester, page, email) {
  await page.goto(`/apps/${tester.app}`);
  await open(page, "Access");
  await act(page, "Invite", { Email: email, Role: "deployer" }, "Create link");
  const link = await takeSecret(page);
  const code = new URL(link).hash.slice(1);
  await see(page.locator("#invitations"), email);

  const colleague = await tester.newVisitor();
  colleague.on("request", (request) => request.url().includes(code) && tester.problems.push(`the code is in ${request.url()}`));
  await colleague.goto(`${link}&pin=ignored`);
  await see(colleague, `the app ${tester.app} as deployer`);
  assert.equal(colleague.url(), `${tester.url}/invite`);
  await submit(colleague, "Accept invitation", { "New password": "x".repeat(2000) });
  await see(colleague, "password must have");
  await submit(colleague, "Accept invitation", { "New password": PASSWORD });
  assert.equal(colleague.url(), `${tester.url}/apps/${tester.app}`);
  await colleague.goto(link);
  await see(colleague, "This link no longer works");

  await open(page, "Access");
  await act(row(page, email), "Change role", { Role: "viewer" });
  await see(page, `${email} now has the role viewer`);
  await see(page.locator("#audit"), "Grant a role on an app");
  return colleague;
}

/**
 * Creates a team, and adds the colleague with an invitation for their existing account.
 * @param {Page} page
 * @param {Page} colleague
 * @param {string} email
 * @param {string} team
 */
async function inviteToTeam(page, colleague, email, team) {
  await page.goto("/teams");
  await act(page, "Create team", { Name: MARKUP });
  await see(page, "lowercase letters and digits");
  await submit(page, "Create team", { Name: team });
  await act(page, "Edit quota", { Apps: "3", Memory: "2" }, "Save");
  await see(page, "Enter a size with a unit");
  await submit(page, "Save", { Memory: "2GB" });
  assert.deepEqual((await page.locator("#usage dd").allInnerTexts()).map((text) => text.trim()), ["0 of 3", "0 of 2 GB", "0 (no limit)", "0 (no limit)"]);
  await act(page, "Invite", { Email: email, Role: "admin" }, "Create link");
  await colleague.goto(await takeSecret(page));
  await submit(colleague, "Accept invitation", { Password: NEW_PASSWORD });
  await see(colleague, "this is not its password");
  await submit(colleague, "Accept invitation", { Password: PASSWORD });
  await see(colleague, `You now have access to the team ${team}`);
}

/**
 * @param {Tester} tester
 * @param {Page} page
 * @param {string} email
 */
async function secureAccount(tester, page, email) {
  const other = await tester.logIn({ email, password: PASSWORD });
  // A live update with the revoked session would count as a failed request.
  await other.goto("about:blank");
  await open(page, "Security");
  await act(page, "Revoke");
  await other.goto("/account");
  assert.equal(new URL(other.url()).pathname, "/login");
  await other.context().close();

  await act(page, "Change password", { "Current password": PASSWORD, "New password": NEW_PASSWORD, "Repeat the new password": NEW_PASSWORD });
  await act(page, "Enable", { "Current password": PASSWORD }, "Continue");
  await see(page, "wrong password");
  await submit(page, "Continue", { "Current password": NEW_PASSWORD });
  const key = await page.locator("[data-secret] code").innerText();
  await submit(page, "Enable", { "One-time code": "wrong" });
  await see(page, "wrong one-time code");
  await page.locator("canvas[width]").waitFor();
  await submit(page, "Enable", { "One-time code": oneTimeCode(key) });
  await see(page, "The second factor is enabled");
  const [recoveryCode] = (await page.locator("[data-secret] code").innerText()).split("\n");
  await follow(page, "Done");
  await see(page, "10 left");
  await act(page, "Create new codes", { "Current password": NEW_PASSWORD, "One-time code": recoveryCode });
  await see(page, "Your earlier codes no longer work");
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
async function addCredentials(tester, page) {
  await open(page, "Tokens");
  for (const name of ["deploy-ci", "leaked"]) {
    await act(page, "Create token", { Name: name, Scope: `App ${tester.app}`, Expires: "In 7 days" });
    tester.secrets.push(await takeSecret(page));
  }
  await act(row(page, "leaked"), "Revoke");
  /** @type {{ name: string, app?: string, role?: string }[]} */
  const tokens = await tester.api("GET", "/tokens");
  assert.deepEqual(tokens.filter((token) => token.app === tester.app && /^(deploy-ci|leaked)$/.test(token.name)).map(({ name, role }) => [name, role]), [["deploy-ci", "deployer"]]);

  await open(page, "SSH keys");
  await act(page, "Add key", { "Public key": MARKUP });
  await page.locator("[aria-invalid]").waitFor();
  const point = generateKeyPairSync("ed25519").publicKey.export({ type: "spki", format: "der" }).subarray(-32);
  const key = Buffer.concat([Buffer.from("\0\0\0\x0bssh-ed25519\0\0\0\x20"), point]).toString("base64");
  await submit(page, "Add key", { "Public key": `ssh-ed25519 ${key} ${MARKUP}` });
  await see(page.getByRole("table"), MARKUP);
}

/** @param {Page} page */
async function inspectCluster(page) {
  await open(page, "Findings");
  await see(page, /^The cluster (is healthy|needs attention)$/);
  await open(page, "Hosts");
  await see(page.locator("#hosts"), "Ready");
  await open(page, "Backups");
  await page.getByRole("button", { name: "Download a backup" }).click();
  const [download] = await Promise.all([page.waitForEvent("download"), page.getByRole("button", { name: "Download backup" }).click()]);
  assert((await readFile(await download.path())).includes("flynn.json"));
  await page.keyboard.press("Escape");
  await see(page.locator("#history"), "Complete");
}

/**
 * @param {Tester} tester
 * @param {Page} page
 */
export default async function (tester, page) {
  const [email, team] = [`colleague@${tester.app}.example.com`, `${tester.app}-team`];
  const colleague = await inviteToApp(tester, page, email);
  await inviteToTeam(page, colleague, email, team);
  await secureAccount(tester, colleague, email);

  await open(page, "Users");
  await see(row(page, email), "Enabled");
  await follow(page, email);
  await act(page, "Create reset link");
  await colleague.goto(await takeSecret(page));
  await submit(colleague, "Set password", { "New password": PASSWORD });
  await open(colleague, "Security");
  await see(colleague, "Require a code from an authenticator app");
  await colleague.goto("about:blank");

  await follow(page, "Audit log");
  await see(page.locator("#audit"), "Use a reset link");
  await act(page, "Verify");
  assert.match(await takeSecret(page), /^\d+:[0-9a-f]{64}$/);

  await open(page, "Users");
  await follow(page, email);
  await act(page, "Remove user", { [`Type ${email} to confirm`]: email });
  await colleague.goto("/account");
  assert.equal(new URL(colleague.url()).pathname, "/login");
  await colleague.context().close();
  await page.goto(`/teams/${team}`);
  await act(page, "Delete team", { [`Type ${team} to confirm`]: team });
  await see(page, `The team ${team} was deleted`);

  await addCredentials(tester, page);
  await inspectCluster(page);
}
