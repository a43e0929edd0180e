generate() {
  npx @tanstack/cli@latest create my-app --yes --package-manager pnpm --no-install
  cd my-app
  pnpm install
}

check() { expect_page / 'TanStack Start'; }
