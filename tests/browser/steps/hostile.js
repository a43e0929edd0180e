// An app's page shares the dashboard's site, so the browser sends the session cookie with its requests.

import assert from "node:assert/strict";

import { DOMAIN, see } from "../harness.js";

/**
 * @param {import("../harness.js").Tester} tester
 * @param {import("playwright-core").Page} page
 */
export default async function (tester, page) {
  await page.goto("/");
  const token = await page.locator('[name="_token"]').first().inputValue();
  const hostile = await page.context().newPage();
  await hostile.goto(`https://${tester.app}.${DOMAIN}/`);

  const results = await hostile.evaluate(async ({ url, domain }) => {
    document.cookie = `__Host-session=forged; Domain=${domain}; Path=/; Secure`;
    const socket = new WebSocket(`${url.replace("http", "ws")}/events`);
    const connected = new Promise((resolve) => {
      socket.onopen = () => resolve(true);
      socket.onerror = () => resolve(false);
    });
    const read = await fetch(url, { credentials: "include" }).then(() => true, () => false);
    const frame = Object.assign(document.createElement("iframe"), { src: url });
    await new Promise((resolve) => document.body.appendChild(frame).addEventListener("load", resolve));
    return { cookies: document.cookie, read, connected: await connected };
  }, { url: tester.url, domain: DOMAIN });
  assert.deepEqual(results, { cookies: "", read: false, connected: false });
  assert(!hostile.frames()[1].url().startsWith(tester.url), "the dashboard can be framed");

  // Even a stolen form token is not enough.
  const refusal = hostile.waitForResponse(`${tester.url}/logout`);
  await hostile.evaluate(({ url, token }) => {
    const form = Object.assign(document.createElement("form"), { method: "post", action: `${url}/logout` });
    form.append(Object.assign(document.createElement("input"), { name: "_token", value: token }));
    document.body.appendChild(form).submit();
  }, { url: tester.url, token });
  const response = await refusal;
  assert.match((await response.request().allHeaders()).cookie, /__Host-session=flynn_/);
  assert.equal(response.status(), 403);
  await see(hostile, "did not come from the dashboard");
  await hostile.close();

  await page.reload();
  await page.getByRole("button", { name: "Log out" }).waitFor();
}
