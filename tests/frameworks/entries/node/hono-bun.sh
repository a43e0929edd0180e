# Follows Hono's tutorial for Bun, whose only script is for development. Bun serves a default export on PORT.
generate() {
  new_node_project 'dev=bun run --hot src/index.ts'
  write src/index.ts <<'TS'
import { Hono } from "hono";

export default new Hono()
  .get("/", (c) => c.text("Hello from Hono"))
  .get("/:name{[a-z]+[.][a-z]+}", (c) => new Response(Bun.file(`public/${c.req.param("name")}`)))
  .post("/form", async (c) => c.text(`Received ${(await c.req.parseBody()).name}`));
TS
  bun add hono@latest
}

upload_options=(--form /form)

check() { expect_text / 'Hello from Hono'; }
