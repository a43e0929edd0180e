# Flask has no generator, so this follows its "Quickstart", which installs no production server.
generate() {
  new_directory
  poetry init --no-interaction
  poetry add flask
  write_page static /static/ 'Hello from Flask'
  write app.py <<'PYTHON'
from flask import Flask, request
app = Flask(__name__)

@app.get("/")
def index():
    return app.send_static_file("index.html")

@app.post("/form")
def form():
    return {"received": request.form["name"]}
PYTHON
}

static_directory=static
static_path=/static/
upload_options=(--form /form)

check() { expect_page / 'Hello from Flask'; }
