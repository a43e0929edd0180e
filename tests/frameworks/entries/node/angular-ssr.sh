generate() {
  npx @angular/cli@latest new my-app --defaults --ssr --skip-install
  cd my-app
  npm install
}

# The home page is prerendered, so it does not show that the server runs.
check() {
  expect_page / 'Hello, my-app'
  expect_process server.mjs
}
