generate() {
  deno init my-app
  cd my-app
}

check() { expect_text / 'Welcome to Deno!'; }
