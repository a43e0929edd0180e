// Fills a new platform with example apps, and saves the manual's screenshots. Usage: node screenshots.js DIRECTORY

import { ADMIN, DOMAIN, Tester, act, open, see, submit } from "./harness.js";

const TRAFFIC_MS = 240_000;
const directory = process.argv[2];
const tester = await Tester.launch();
try {
  const page = await tester.newVisitor({ viewport: { width: 1200, height: 760 } });
  const save = async (/** @type {string} */ name) => {
    await page.reload();
    await page.mouse.move(0, 0);
    await page.screenshot({ path: `${directory}/${name}.png`, animations: "disabled" });
  };
  await page.goto((await tester.flynn("dashboard", "--setup")).trim());
  await submit(page, "Create account", { Email: ADMIN.email, Password: ADMIN.password });
  await page.getByRole("link", { name: /^Example/ }).click();
  await submit(page, "Create app", { "App name": "shop" });
  await see(page, "Your app is live");
  await save("dashboard-build");

  await open(page, "Overview");
  await act(page, "Scale", { "Number of jobs": "3" });
  await tester.flynn("-a", "shop", "resource", "add", "postgres");
  const visitor = await tester.newVisitor();
  await visitor.goto(`https://shop.${DOMAIN}/`);
  // The charts need a few minutes of requests at a changing rate.
  await visitor.evaluate(async (duration) => {
    for (const end = Date.now() + duration; Date.now() < end; ) {
      await fetch(Math.random() < 0.04 ? "/missing" : "/", { cache: "no-store" });
      await new Promise((resolve) => setTimeout(resolve, 150 + 100 * Math.sin(Date.now() / 40_000)));
    }
  }, TRAFFIC_MS);
  await save("dashboard-overview");

  await page.emulateMedia({ colorScheme: "dark" });
  await page.goto("/apps/shop/metrics?range=15m");
  await save("dashboard-metrics");
  await page.emulateMedia({ colorScheme: "light" });
  await open(page, "Environment");
  await act(page, "Add variable", { Name: "CURRENCY", Value: "EUR" }, "Add to changes");
  await page.screenshot({ path: `${directory}/dashboard-environment.png`, animations: "disabled" });
} finally {
  await tester.browser.close();
}
