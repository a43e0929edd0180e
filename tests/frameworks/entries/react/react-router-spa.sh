# The tutorial's project in SPA mode. It keeps the start script, although the build creates no server.
generate() {
  new_react_router_project bun
  echo 'export default { ssr: false };' >react-router.config.js
}

check() {
  expect_page / 'Hello from React Router'
  expect_text /a/client/route 'Hello from React Router'
}
