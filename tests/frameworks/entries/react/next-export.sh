generate() {
  npx create-next-app@latest my-app --yes --empty --use-yarn --skip-install
  cd my-app
  edit next.config.ts '/^const nextConfig/a\  output: "export",'
  # Next.js rejects these settings of its template in an export.
  edit next.config.ts '/cacheComponents|partialPrefetching/d'
  yarn install
}

check() { expect_page / 'Hello world!'; }
