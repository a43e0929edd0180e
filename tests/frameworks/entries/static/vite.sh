generate() {
  npx create-vite@latest my-app --template react-ts --no-interactive
  cd my-app
  bun install
}

check() { expect_page / '<title>my-app</title>'; }
