generate() {
  npx create-next-app@latest my-app --yes --empty --use-pnpm --skip-install
  cd my-app
  edit next.config.ts '/^const nextConfig/a\  output: "standalone",'
  pnpm install
}

check() {
  expect_page / 'Hello world!'
  expect_guide_web_command "Next.js with \`output: \"standalone\"\`"
}
