generate() {
  run_guide_section SvelteKit
  npx sv@latest add drizzle=database:postgresql+client:postgres.js+docker:no --no-git-check --install npm
  npm run db:generate
  echo 'release: npm run db:migrate' >Procfile
}

static_directory=static

configure() { run_guide_command 'flynn resource add'; }

check() {
  expect_page / 'Welcome to SvelteKit'
  expect_row 'select count(*) from task' 0
  expect_guide_web_command SvelteKit
}
