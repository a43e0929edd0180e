# The entries for Next.js use `--empty`, because the other templates download Google's fonts during the build.
generate() {
  npx create-next-app@latest my-app --yes --empty --use-npm --skip-install
  cd my-app
  write app/form/route.ts <<'TS'
export async function POST(request: Request) {
  return new Response(`Received ${(await request.formData()).get("name")}`);
}
TS
  npm install
}

upload_options=(--form /form)

check() {
  expect_page / 'Hello world!'
  expect_guide_web_command Next.js
}
