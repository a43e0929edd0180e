generate() {
  uv tool run "$(pin streamlit)" init my-app <<<n
  cd my-app
  write .streamlit/config.toml <<<'server.enableStaticServing = true'
}

static_directory=static
static_path=/app/static/

check() {
  expect_page / '<title>Streamlit</title>'
  expect_text /_stcore/health ok
}
