// Requests the value of a variable when the visitor reveals, copies or edits it, and filters the lists by name.

import "./draft.js";

const MASK = "••••••••••••";

/**
 * The value among the undeployed changes, or else the stored one.
 * @param {HTMLElement} row
 */
async function valueOf(row) {
  if (row.dataset.value !== undefined) return row.dataset.value;
  const response = await fetch(`${location.pathname}/value?${row.dataset.key}`);
  if (!response.ok) throw new Error(await response.text());
  return response.text();
}

/**
 * Shows a text in place of the mask, or the mask again. Live updates leave the text alone.
 * @param {HTMLElement} row
 * @param {string} [text]
 */
function show(row, text) {
  const [value, button] = [row.querySelector(".variable-value"), row.querySelector("[data-reveal]")];
  if (!value || !button) return;
  value.textContent = text ?? MASK;
  value.toggleAttribute("data-keep", text !== undefined);
  button.textContent = text === undefined ? "Reveal" : "Hide";
}

/**
 * @param {HTMLElement} button
 * @param {string} value
 */
async function copy(button, value) {
  await navigator.clipboard.writeText(value);
  button.textContent = "Copied";
  setTimeout(() => (button.textContent = "Copy"), 1500);
}

/** Hides the variables whose names lack the search text, and the groups that have none left. */
function filter() {
  const search = document.getElementById("search");
  if (!(search instanceof HTMLInputElement)) return;
  const text = search.value.trim().toLowerCase();
  for (const row of document.querySelectorAll(".variables > li")) {
    row.toggleAttribute("hidden", !row.querySelector("code")?.textContent?.toLowerCase().includes(text));
  }
  const hasMatch = (/** @type {ParentNode} */ parent) => parent.querySelector(".variables > li:not([hidden])") !== null;
  for (const group of document.querySelectorAll(".card:has(> .variables)")) group.toggleAttribute("hidden", !hasMatch(group));
  document.getElementById("no-match")?.toggleAttribute("hidden", hasMatch(document));
}

/**
 * @param {Record<string, string>} values
 * @param {string} selector
 */
function openEditor(values, selector = "#add-variable + dialog") {
  const dialog = document.querySelector(selector);
  if (!(dialog instanceof HTMLDialogElement)) return;
  for (const name of ["name", "process", "value"]) {
    const field = /** @type {HTMLInputElement} */ (dialog.querySelector(`[name="${name}"]`));
    field.value = values[name] ?? "";
  }
  if (!dialog.open) dialog.showModal();
  if (values.name) dialog.querySelector("textarea")?.focus();
}

document.addEventListener("click", async ({ target }) => {
  if (!(target instanceof HTMLElement)) return;
  if (target.matches("#add-variable > button")) return openEditor({});
  const row = target.closest("[data-key]");
  if (row instanceof HTMLElement && target.matches("[data-replace-value]")) {
    return openEditor(Object.fromEntries(new URLSearchParams(row.dataset.key)), "#immediate dialog");
  }
  if (!(row instanceof HTMLElement) || !target.matches("[data-reveal], [data-copy-value], [data-edit]")) return;
  if (target.matches("[data-reveal]") && row.querySelector("[data-keep]")) return show(row);
  try {
    const value = await valueOf(row);
    if (target.matches("[data-reveal]")) show(row, value || "(empty)");
    else if (target.matches("[data-copy-value]")) await copy(target, value);
    else openEditor({ ...Object.fromEntries(new URLSearchParams(row.dataset.key)), value });
  } catch (error) {
    show(row, `The value cannot be loaded or copied. ${error instanceof Error ? error.message : ""}`);
  }
});

document.addEventListener("htmx:afterSwap", () => {
  for (const button of document.querySelectorAll("[data-key]:has([data-keep]) [data-reveal]")) button.textContent = "Hide";
  filter();
});

document.addEventListener("input", filter);
