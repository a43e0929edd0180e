# create-hono downloads its template from GitHub, so this follows the tutorial for Node.js. The template's server
# listens on port 3000; this one reads PORT.
generate() {
  new_node_project 'dev=tsx watch src/index.ts' build=tsc 'start=node dist/index.js'
  echo '{"compilerOptions": {"module": "NodeNext", "types": ["node"], "skipLibCheck": true, "rootDir": "src", "outDir": "dist"}}' >tsconfig.json
  write static/style.css <<<'h1 { color: teal }'
  write src/index.ts <<'TS'
import { serve } from "@hono/node-server";
import { serveStatic } from "@hono/node-server/serve-static";
import { Hono } from "hono";

const app = new Hono();
app.use("/static/*", serveStatic({ root: "./" }));
app.get("/", (c) => c.html('<link rel="stylesheet" href="/static/style.css"><h1>Hello from Hono</h1>'));
app.post("/form", async (c) => c.text(`Received ${(await c.req.parseBody()).name}`));
serve({ fetch: app.fetch, port: Number(process.env.PORT ?? 3000) });
TS
  npm install hono@latest @hono/node-server@latest
  npm install --save-dev typescript tsx @types/node
}

static_directory=static
static_path=/static/
upload_options=(--form /form)

check() { expect_page / 'Hello from Hono'; }
