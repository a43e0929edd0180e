# The entries for Next.js use `--empty`, because the other templates download Google's fonts during the build.
generate() {
  npx create-next-app@latest my-app --yes --empty --use-npm --skip-install
  cd my-app
  npm install
}

check() {
  expect_page / 'Hello world!'
  expect_guide_web_command Next.js
}
