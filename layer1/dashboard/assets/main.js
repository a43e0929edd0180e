// The behaviour that all pages share: the menu, dialogs, copy buttons, commands that follow their forms, busy buttons and local times.

import { startLiveUpdates } from "./live.js";
import { startSwitcher } from "./switcher.js";

const TOAST_MS = 8000;
const RETRY_MS = 5000;
const BUSY_MS = 600000;
/** A form within `data-download` stays on its page. */
const DOWNLOAD_MS = 3000;
const TIME_FORMAT = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "long" });

const menu = document.getElementById("menu");

/**
 * Quotes a word for a POSIX shell.
 * @param {string} word
 */
function quote(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * Puts the values of fields into the commands of their forms.
 * @param {ParentNode} root
 */
function updateCommands(root) {
  for (const span of root.querySelectorAll("span[data-field]")) {
    const { field = "", prefix = "", placeholder = "" } = /** @type {HTMLElement} */ (span).dataset;
    const input = /** @type {HTMLInputElement | null | undefined} */ (span.closest("form")?.elements.namedItem(field));
    if (input?.type === "checkbox") {
      span.textContent = input.checked ? prefix : "";
    } else {
      const value = input?.value.trim();
      const word = value ? quote(value) : placeholder;
      span.textContent = word && prefix + word;
    }
  }
}

/** @param {HTMLElement} button */
async function copy(button) {
  const code = button.parentElement?.querySelector("code");
  if (!code) return;
  getSelection()?.selectAllChildren(code);
  try {
    await navigator.clipboard.writeText(code.textContent ?? "");
  } catch {
    // The text stays selected, so the visitor can copy it.
    return;
  }
  button.toggleAttribute("data-copied", true);
  setTimeout(() => button.toggleAttribute("data-copied", false), 1500);
}

function clearBusyButtons() {
  for (const button of document.querySelectorAll("button[aria-busy]")) button.removeAttribute("aria-busy");
}

/** Reloads an error page once its request succeeds. */
async function retry() {
  const response = await fetch(location.href, { method: "HEAD" }).catch(() => null);
  if (response && response.status < 500) location.reload();
  else setTimeout(retry, RETRY_MS);
}

document.addEventListener("click", (event) => {
  const button = event.target instanceof Element ? event.target.closest("button") : null;
  if (!button) return;
  const dialog = document.getElementById(button.dataset.dialog ?? "");
  if (dialog instanceof HTMLDialogElement) {
    dialog.showModal();
    // Otherwise the caret is before the field's value, and typing prepends to it.
    if (document.activeElement instanceof HTMLInputElement) document.activeElement.select();
  }
  if ("close" in button.dataset) button.closest("dialog")?.close();
  if ("copy" in button.dataset) void copy(button);
  if (button !== menu) return;
  button.ariaExpanded = String(button.ariaExpanded !== "true");
  if (button.ariaExpanded === "true") document.getElementById("sections")?.querySelector("a")?.focus();
});

document.addEventListener("keydown", (event) => {
  if (event.key !== "Escape" || menu?.ariaExpanded !== "true") return;
  menu.ariaExpanded = "false";
  menu.focus();
});

document.addEventListener("pointerover", ({ target }) => {
  const time = target instanceof HTMLTimeElement ? Date.parse(target.dateTime) : NaN;
  if (time) /** @type {HTMLElement} */ (target).title = TIME_FORMAT.format(time);
});

document.addEventListener("input", (event) => {
  const form = event.target instanceof Element ? event.target.closest("form") : null;
  if (!form) return;
  // A live update must not discard the input.
  form.toggleAttribute("data-keep", true);
  updateCommands(form);
});

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement) || form.method !== "post" || event.defaultPrevented) return;
  if (form.querySelector("button[aria-busy]")) return event.preventDefault();
  // The storage has undeployed variables, which the next user of this tab must not find.
  if (form.getAttribute("action") === "/logout") sessionStorage.clear();
  form.toggleAttribute("data-keep", true);
  event.submitter?.setAttribute("aria-busy", "true");
  setTimeout(clearBusyButtons, form.closest("[data-download]") ? DOWNLOAD_MS : BUSY_MS);
});

addEventListener("pageshow", clearBusyButtons);
document.addEventListener("htmx:afterSwap", () => updateCommands(document));

// A page that was rendered for a POST takes its own URL, so that a reload does not repeat the action. Replacing
// the history entry also drops the POST if the form has the same URL as its page.
const { url } = document.body.dataset;
if (url) history.replaceState(null, "", url + location.hash);

for (const dialog of document.querySelectorAll("dialog[data-open]")) /** @type {HTMLDialogElement} */ (dialog).showModal();
for (const toast of document.querySelectorAll("[data-toast]")) setTimeout(() => toast.remove(), TOAST_MS);
if ("retry" in document.body.dataset) setTimeout(retry, RETRY_MS);
updateCommands(document);
// htmx starts at this event. It would ignore an earlier refresh, for whose response all later ones would wait.
document.addEventListener("DOMContentLoaded", startLiveUpdates);
startSwitcher();
