# The default adapter, adapter-auto, calls the package manager during the build.
generate() {
  npx sv@latest create my-app --template demo --types ts --no-add-ons --no-install
  cd my-app
  pnpm install
}

static_directory=static

check() {
  expect_page / 'SvelteKit'
  expect_form '/sverdle?/restart' '' Sverdle
}
