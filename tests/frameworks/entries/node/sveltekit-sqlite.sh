# The generated .env is not committed, so its DATABASE_URL becomes a variable. Nothing else is configured.
generate() {
  run_guide_section SvelteKit
  npx sv@latest add drizzle=database:sqlite+client:libsql --no-git-check --install npm
  npm run db:generate
  # SvelteKit bundles development dependencies, which fails for a native module.
  npm install --save-prod @libsql/client
  echo 'release: npm run db:migrate' >Procfile
  write src/routes/tasks/+server.js <<'JS'
import { db } from "../../lib/server/db";
import { task } from "../../lib/server/db/schema";

export const GET = async () => Response.json(await db.select().from(task));

export const POST = async ({ request }) => {
  await db.insert(task).values({ title: (await request.formData()).get("title") });
  return GET();
};
JS
}

static_directory=static

configure() { flynn env set DATABASE_URL=file:local.db; }

check() {
  local title=task$RANDOM
  expect_form /tasks "title=$title" "$title"
  expect_lasting_row /tasks "$title"
}
