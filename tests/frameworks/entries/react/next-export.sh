generate() {
  npx create-next-app@latest my-app --yes --empty --use-yarn --skip-install
  cd my-app
  edit next.config.ts '/^const nextConfig/a\  output: "export",'
  yarn install
}

check() { expect_page / 'Hello world!'; }
