# shellcheck shell=bash
# The variables that Python's frameworks need in jobs. Sourced by bin/compile, in the app's directory.

# Usage: add_advice REQUIREMENT. How to add a dependency to this project.
add_advice() {
  case $(dependency_source) in
    uv.lock) echo "run uv add '$1'" ;;
    poetry.lock) echo "run poetry add '$1'" ;;
    pdm.lock) echo "run pdm add '$1'" ;;
    Pipfile*) echo "run pipenv install '$1'" ;;
    pyproject.toml | pylock.toml | setup.py) echo "add \"$1\" to the project's dependencies" ;;
    *) echo "add the line '$1' to requirements.txt" ;;
  esac
}

# Whether the app's own code matches an extended regular expression.
code_matches() { grep -rqsE --include='*.py' --exclude-dir={.venv,node_modules,tests} -e "$1" .; }

# SQLAlchemy rejects the scheme postgres://. Code that replaces it must still find it, because it may add a driver's
# name.
needs_postgresql_scheme() {
  has_package sqlalchemy && ! code_matches "[\"'^]postgres:/{0,2}[\"']|replace\( *[\"']postgres[\"']"
}

# Gives the rest of the build the same URLs as jobs.
adapt_postgres_urls() {
  local driver=psycopg requirement='psycopg[binary]'
  needs_postgresql_scheme || return 0
  # shellcheck source=postgresql-scheme.sh
  . "$here/lib/postgresql-scheme.sh"
  # Version 2.1 changed the driver for URLs that name none.
  if has_package sqlalchemy 1 || has_package sqlalchemy 2.0; then
    driver=psycopg2 requirement=psycopg2-binary
  fi
  if [[ $(env) = *=postgresql://* ]] && ! compgen -G ".venv/lib/python*/site-packages/$driver" >/dev/null &&
    code_matches '^(from|import) (flask_)?sql(alchemy|model)' && ! code_matches 'postgresql\+'; then
    warn "This version of SQLAlchemy connects to postgresql:// URLs with $driver, which is not installed: $(add_advice "$requirement")"
  fi
}

# Usage: listen_variables PACKAGE ADDRESS_VARIABLE PORT_VARIABLE
listen_variables() {
  has_package "$1" || return 0
  echo "[ -z \"\${PORT:-}\" ] || export $2=\"\${$2:-0.0.0.0}\" $3=\"\${$3:-\$PORT}\""
}

# Prints the frameworks' part of the profile.
framework_profile() {
  if needs_postgresql_scheme; then cat "$here/lib/postgresql-scheme.sh"; fi
  # This overrides a committed .flaskenv or .env, which is meant for development.
  if has_package flask; then echo 'export FLASK_DEBUG="${FLASK_DEBUG:-0}"'; fi
  listen_variables gradio GRADIO_SERVER_NAME GRADIO_SERVER_PORT
  listen_variables streamlit STREAMLIT_SERVER_ADDRESS STREAMLIT_SERVER_PORT
  if has_package streamlit; then echo 'export STREAMLIT_SERVER_HEADLESS="${STREAMLIT_SERVER_HEADLESS:-true}"'; fi
}
