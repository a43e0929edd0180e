generate() {
  npx @angular/cli@latest new my-app --defaults --package-manager pnpm --skip-install
  cd my-app
  pnpm install
}

check() { expect_page / '<app-root>'; }
