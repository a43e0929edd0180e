# The tutorial's project with the Node.js adapter, and a page that handles a form.
generate() {
  new_astro_project
  install=yes npm install astro@latest
  run_guide_command 'npx astro add'
  write src/pages/form.astro <<'ASTRO'
---
export const prerender = false;
const form = Astro.request.method === "POST" ? await Astro.request.formData() : undefined;
---
<p>Received {form?.get("name")}</p>
ASTRO
}

upload_options=(--form /form)

check() {
  expect_page / 'Hello from Astro'
  expect_form /form name=Ada 'Received Ada'
  expect_guide_web_command 'Astro with the Node.js adapter'
}
