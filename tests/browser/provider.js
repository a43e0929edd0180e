// An OpenID provider on the loopback interface: npm's `oidc-provider`, with its development forms for login and consent.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { pathToFileURL } from "node:url";

import { require } from "./harness.js";

/** The parts of a request's context that are used here. @typedef {{ body: unknown }} Context */

/**
 * Starts a provider with the client `flynn`. Any login NAME is the user NAME@example.com in the group `developers`.
 * @param {string} clientSecret
 * @param {string} redirectUri
 */
export async function startProvider(clientSecret, redirectUri) {
  const { default: Provider } = await import(pathToFileURL(require.resolve("oidc-provider")).href);
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const issuer = `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`;
  const provider = new Provider(issuer, {
    clients: [{ client_id: "flynn", client_secret: clientSecret, redirect_uris: [redirectUri] }],
    jwks: { keys: [generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" })] },
    cookies: { keys: [randomUUID()] },
    claims: { openid: ["sub"], email: ["email", "email_verified"], profile: ["groups"] },
    findAccount: (/** @type {Context} */ _, /** @type {string} */ sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: ["developers"] }),
    }),
  });
  provider.use(async (/** @type {Context} */ context, /** @type {() => Promise<void>} */ next) => {
    await next();
    // The development forms would load a font from the internet.
    if (typeof context.body === "string") context.body = context.body.replace(/@import url\(.*\);/, "");
  });
  server.on("request", provider.callback());
  return { issuer, server };
}

/**
 * Fills in the provider's forms.
 * @param {import("playwright-core").Page} page
 * @param {string} name
 */
export async function signInAtProvider(page, name) {
  await page.getByPlaceholder("Enter any login").fill(name);
  await page.getByPlaceholder("and password").fill("any password");
  await page.getByRole("button", { name: "Sign-in", exact: true }).click();
  await page.getByRole("button", { name: "Continue", exact: true }).click();
}
