# The generated server, with files and a form.
generate() {
  deno init my-app
  cd my-app
  cat >routes.ts <<'TS'
export async function route(request: Request): Promise<Response | undefined> {
  const path = new URL(request.url).pathname;
  if (path === "/form") return new Response(`Received ${(await request.formData()).get("name")}`);
  if (path.includes(".")) return new Response((await Deno.open(`public${path}`)).readable);
}
TS
  edit main.ts '1i import { route } from "./routes.ts";'
  edit main.ts 's/Deno\.serve\(handler\)/Deno.serve(async (request) => await route(request) ?? handler(request))/'
}

upload_options=(--form /form)

check() { expect_text / 'Welcome to Deno!'; }
