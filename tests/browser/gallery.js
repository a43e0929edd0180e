// Saves pages of a dashboard in both themes and at both widths, and prints the findings of axe-core. The dashboard's
// test `gallery` starts it against the fixture. Usage: node gallery.js DIRECTORY PREFIX PATH…
// After a `#`, a path may name a button whose dialog is saved.

import { mkdirSync } from "node:fs";

import { Tester } from "./harness.js";
import { NARROW, WIDE, allFindings } from "./inspect.js";

const { DASHBOARD_URL = "", DASHBOARD_ADDRESS, EMAIL = "", PASSWORD = "" } = process.env;
const [directory, prefix, ...targets] = process.argv.slice(2);

mkdirSync(directory, { recursive: true });
const tester = await Tester.launch(`MAP ${new URL(DASHBOARD_URL).host} ${DASHBOARD_ADDRESS}`);
try {
  const page = await tester.logIn({ email: EMAIL, password: PASSWORD });
  for (const target of targets) {
    const [path, button] = target.split("#");
    await page.goto(path);
    if (button) await page.getByRole("button", { name: button, exact: true }).first().click();
    for (const finding of await allFindings(page)) console.log(`${target}: ${finding}`);
    const name = target.replace(/[\da-f-]{36}/g, "id").replace(/\W+/g, "-").slice(1, 80) || "home";
    for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
      for (const size of [NARROW, WIDE]) {
        await page.emulateMedia({ colorScheme });
        await page.setViewportSize(size);
        await page.screenshot({ path: `${directory}/${prefix}-${name}-${colorScheme}-${size.width}.png`, animations: "disabled", fullPage: !button });
      }
    }
  }
  for (const problem of tester.problems) console.log(problem);
} finally {
  await tester.browser.close();
}
