// Moves the code of a setup link or an invitation from the URL's fragment into the page's form.

async function openLink() {
  // The command line's links continue with `&pin=…`.
  const [code] = location.hash.slice(1).split("&");
  const form = document.forms.namedItem("link");
  const input = form?.elements.namedItem("code");
  if (!code || !form || !(input instanceof HTMLInputElement)) return;
  history.replaceState(null, "", location.pathname);
  input.value = code;
  const main = form.closest("main");
  main?.toggleAttribute("hidden", true);
  const body = new URLSearchParams([...form.querySelectorAll("input")].map(({ name, value }) => [name, value]));
  const html = await fetch(form.action, { method: "POST", body }).then((response) => (response.ok ? response.text() : ""), () => "");
  const loaded = new DOMParser().parseFromString(html, "text/html").querySelector("main");
  // After a failure, the browser repeats the request and shows the error.
  if (!loaded) return form.submit();
  main?.replaceWith(loaded);
  /** @type {HTMLElement | null} */ (loaded.querySelector("input[required]"))?.focus();
}

addEventListener("hashchange", () => void openLink());
void openLink();
