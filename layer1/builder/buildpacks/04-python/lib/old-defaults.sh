# shellcheck shell=bash
# The rules by which version 0.5.0 found a Python app. Apps of that time keep the start command that these select.

# MODULE:NAME of the application object that a framework's class is assigned to.
object() {
  local file name
  for file in main.py app.py server.py wsgi.py asgi.py app/main.py src/main.py app/__init__.py src/*/{main,app,web,__init__}.py; do
    [ -f "$file" ] || continue
    name=$(sed -nE "s/^([A-Za-z_][A-Za-z0-9_]*)[^=]*= *([a-z_]+\.)?($1)\(.*/\1/p" "$file" | head -n 1)
    if [ -n "$name" ]; then
      # A package in src/ is installed under its own name.
      [[ $file != src/*/* || ! -f pyproject.toml ]] || file=${file#src/}
      file=${file%.py}
      file=${file%/__init__}
      echo "${file//\//.}:$name"
      return
    fi
  done
}

# Prints the kind and the target as find_app.py does, or nothing.
find_app_with_old_defaults() {
  local found file
  found=$(object 'FastAPI|Starlette|Litestar|Quart')
  if [ -n "$found" ]; then printf 'asgi\n%s\n' "$found"; return; fi
  found=$(object Flask)
  if [ -n "$found" ]; then printf 'wsgi\n%s\n' "$found"; return; fi
  for file in streamlit_app.py app.py main.py; do
    if installed streamlit && [ -f "$file" ]; then printf 'streamlit\n%s\n' "$file"; return; fi
  done
  for file in main.py app.py server.py; do
    if [ -f "$file" ]; then printf 'server\npython %s\n' "$file"; return; fi
  done
}
