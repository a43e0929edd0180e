generate() {
  npx create-docusaurus@latest my-app classic --javascript --package-manager yarn --skip-install
  cd my-app
  yarn install
}

static_directory=static

check() {
  expect_page / 'Dinosaurs are cool'
  expect_text /docs/intro/ 'Tutorial Intro'
}
