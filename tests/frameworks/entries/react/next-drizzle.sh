# Follows the manual from a new project to a migration, and adds a worker.
generate() {
  run_guide_section Next.js
  install=yes run_guide_section 'Node.js with Drizzle'
  write worker.mjs <<'JS'
import pg from "pg";
await new pg.Pool({ connectionString: process.env.DATABASE_URL }).query("insert into notes values ('from the worker')");
setInterval(() => {}, 60_000);
JS
  printf '%s\n' "web: $(guide_web_command Next.js)" 'worker: node worker.mjs' >>Procfile
}

configure() { run_guide_command 'flynn resource add'; }

check() {
  expect_page / 'Hello world!'
  run_guide_command 'flynn scale'
  expect_row 'select distinct body from notes' 'from the worker'
}
