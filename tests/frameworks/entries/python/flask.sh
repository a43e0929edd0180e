# Flask has no generator, so this follows its "Quickstart", which installs no production server.
generate() {
  new_directory
  poetry init --no-interaction
  poetry add flask
  write_page static /static/ 'Hello from Flask'
  write app.py <<'PYTHON'
from flask import Flask
app = Flask(__name__)

@app.get("/")
def index():
    return app.send_static_file("index.html")
PYTHON
}

check() { expect_page / 'Hello from Flask'; }
