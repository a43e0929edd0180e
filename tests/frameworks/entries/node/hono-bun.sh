# Follows Hono's tutorial for Bun, whose only script is for development. Bun serves a default export on PORT.
generate() {
  new_node_project 'dev=bun run --hot src/index.ts'
  write src/index.ts <<'TS'
import { Hono } from "hono";

export default new Hono().get("/", (c) => c.text("Hello from Hono"));
TS
  bun add hono@latest
}

check() { expect_text / 'Hello from Hono'; }
