# Follows the manual. SQLAlchemy gets DATABASE_URL unchanged, in the release command and in the web process.
generate() {
  run_guide_section Flask
  run_guide_section 'FastAPI or Flask with Alembic'
  edit migrations/env.py '/^config = /a import os\nconfig.set_main_option("sqlalchemy.url", os.environ["DATABASE_URL"])'
  edit migrations/versions/*.py "/^def upgrade/a\\    op.execute(\"create table notes as select 'migrated' as body\")"
  write_page static /static/ 'A static page'
  cat >>app.py <<'PYTHON'

import os, sqlalchemy
from flask import request
engine = sqlalchemy.create_engine(os.environ["DATABASE_URL"])

@app.get("/note")
def note():
    with engine.connect() as connection:
        return connection.scalar(sqlalchemy.text("select body from notes"))

@app.post("/form")
def form():
    return {"received": request.form["name"]}
PYTHON
}

static_directory=static
static_path=/static/
upload_options=(--form /form)

configure() { run_guide_command 'flynn resource add'; }

check() {
  expect_text /note migrated
  expect_page /static/index.html 'A static page'
  expect_guide_web_command Flask
}
