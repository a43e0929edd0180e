// Fills a field from a local file, and requests a new review when the form changes after its plan.

/** Encoding can triple the size, and the server accepts a form of 512 KiB. */
const MAX_FILE_KIB = 128;

/**
 * Follows a byte order mark, as the controller does. Invalid bytes become U+FFFD.
 * @param {Uint8Array} bytes
 */
function decode(bytes) {
  const mark = bytes.subarray(0, 2).join();
  return new TextDecoder(mark === "255,254" ? "utf-16le" : mark === "254,255" ? "utf-16be" : "utf-8").decode(bytes);
}

document.addEventListener("change", async ({ target }) => {
  if (!(target instanceof HTMLInputElement)) return;
  const [field, file] = [target.form?.elements.namedItem(target.dataset.fills ?? ""), target.files?.[0]];
  if (!(field instanceof HTMLTextAreaElement) || !file) return;
  target.value = "";
  const buffer = file.size > MAX_FILE_KIB * 1024 ? null : await file.arrayBuffer().catch(() => null);
  const text = buffer ? decode(new Uint8Array(buffer)) : "";
  const line = text.split(/\r\n?|\n/).findIndex((content) => content.includes("\0") || content.includes("\ufffd")) + 1;
  if (!buffer || line) {
    field.setCustomValidity(line
      ? `Line ${line} of ${file.name} is not valid UTF-8, or UTF-16 with a byte order mark. Save the file as UTF-8.`
      : `${file.name} is not a readable file of at most ${MAX_FILE_KIB} KiB.`);
    field.reportValidity();
    field.addEventListener("blur", () => field.setCustomValidity(""), { once: true });
    return;
  }
  field.value = text;
  field.dispatchEvent(new Event("input", { bubbles: true }));
});

document.addEventListener("input", ({ target }) => {
  if (target instanceof HTMLTextAreaElement) target.setCustomValidity("");
  const form = target instanceof Element ? target.closest("form") : null;
  const [digest, button] = [form?.querySelector('[name="digest"]'), form?.querySelector("button.primary")];
  if (!digest || !button) return;
  digest.remove();
  button.textContent = "Review plan";
});
