# The manual's project, with static files as in FastAPI's tutorial.
generate() {
  run_guide_section FastAPI
  write_page static /static/ 'A static page'
  cat >>main.py <<'PYTHON'

from fastapi.staticfiles import StaticFiles
app.mount("/static", StaticFiles(directory="static"))

from fastapi import Form

@app.post("/form")
def form(name: str = Form()):
    return f"Received {name}"
PYTHON
}

static_directory=static
static_path=/static/
upload_options=(--form /form)

check() {
  expect_text / 'Hello from FastAPI'
  expect_page /static/index.html 'A static page'
  expect_guide_web_command FastAPI
}
