# create-react-router downloads its template from GitHub, so this follows the tutorial "Quick Start".
generate() {
  new_react_router_project npm
}

check() {
  expect_page / 'Hello from React Router'
  expect_guide_web_command 'React Router'
}
