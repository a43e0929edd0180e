generate() {
  uv tool run "$(pin streamlit)" init my-app <<<n
  cd my-app
}

check() {
  expect_page / '<title>Streamlit</title>'
  expect_text /_stcore/health ok
}
