# shellcheck shell=bash
# The default web command of a Python app. Sourced by bin/compile, in the app's directory.

# The router accepts headers of this size.
gunicorn='gunicorn --bind 0.0.0.0:$PORT --limit-request-field_size 65536 --limit-request-line 0'

server_directory=.flynn/python-server

installed() { [ -x ".venv/bin/$1" ]; }

# Usage: has_package NAME [VERSION_PREFIX]. Whether a distribution is installed.
has_package() { [ -n "$(find .venv/lib/python*/site-packages -maxdepth 1 -iname "$1-${2:-[0-9]}*.dist-info" -print -quit)" ]; }

# Usage: add_module NAME. Installs the module on standard input.
add_module() { cat >"$(echo .venv/lib/python*/site-packages)/$1.py"; }

# Fails the build, unless another buildpack may start the app.
cannot_work() {
  if [ "${FLYNN_SELECTED:-}" = true ]; then warn "$@"; else fail "$@"; fi
}

# Sets $kind, $target and $import_path as find_app.py describes them. The kind can also be django, whose target is
# manage.py, or procfile.
find_app() {
  local found=''
  if has_procfile .; then
    found=procfile
  elif [ -f manage.py ]; then
    found=$'django\nmanage.py'
  fi
  if [ -z "$found" ] && has_package django && [ -n "$(find_manage_py)" ]; then found=$'django\n'$(find_manage_py); fi
  [ -n "$found" ] || found=$(/usr/bin/python3 -I "$here/lib/find_app.py")
  { read -r kind; read -r target; read -r import_path; } <<<"$found"$'\n\n'
}

# Installs a production server if the default command needs one and the app has none.
install_server() {
  local server=
  case $kind in
    procfile)
      if [[ $(web_command .) =~ manage\.py\ runserver|flask\ (.*\ )?run ]]; then
        warn 'The Procfile starts a development server: use gunicorn in production'
      fi ;;
    django) is_channels_app || server=gunicorn ;;
    asgi) server=uvicorn ;;
    wsgi | dash | aiohttp) server=gunicorn ;;
  esac
  if [ -z "$server" ] || installed "$server"; then return 0; fi
  step "Installing $server, because the app has no production server"
  mkdir -p .flynn
  # uv's variables can name files with constraints, which are among the dependencies' inputs.
  install_layer python-server "${dependency_key:+$(layer_key "$server $(today) $dependency_key $(installed_packages)")}" \
    install_beside_venv "$server"
  echo "$build/$server_directory/lib" >"$(echo .venv/lib/python*/site-packages)/flynn_server.pth"
  find "$server_directory/bin" -type f -exec ln -srf -t .venv/bin {} +
  is_server_added=true
}

# Usage: install_beside_venv PACKAGE. Layers cannot be nested, so what the package adds to .venv moves out of it.
install_beside_venv() {
  local before path site=(.venv/lib/python*/site-packages)
  before=$(find .venv/bin "${site[0]}" -maxdepth 1)
  UV_CACHE_DIR=$downloads/uv uv pip install --no-config "$1"
  rm -f .venv/.lock
  mkdir -p "$server_directory"/{bin,lib}
  while IFS= read -r path; do
    mv "$path" "$server_directory/$(cut -d/ -f2 <<<"$path")/"
  done < <(find .venv/bin "${site[0]}" -maxdepth 1 | grep -vxF "$before")
  compile_bytecode "$python" "$server_directory/lib"
}

# Prints the command, and installs the module that it loads, if it needs one.
default_command() {
  local factory='' object
  [[ $target != *'()' ]] || factory=' --factory'
  object=$(printf %q "${target%'()'}")
  [ -z "$import_path" ] || printf 'PYTHONPATH=%q${PYTHONPATH:+:$PYTHONPATH} ' "$import_path"
  case $kind in
    django) django_command ;;
    asgi) echo "uvicorn --host 0.0.0.0 --port \$PORT$factory $object" ;;
    wsgi) if [[ $target = *\) ]]; then echo "$gunicorn ${target@Q}"; else echo "$gunicorn $object"; fi ;;
    dash)
      echo "from importlib import import_module; application = import_module('${target%%:*}').${target#*:}.server" | add_module flynn_dash
      echo "$gunicorn flynn_dash" ;;
    aiohttp) echo "$gunicorn --worker-class aiohttp.GunicornWebWorker ${target@Q}" ;;
    sanic) echo "sanic --host 0.0.0.0 --port \$PORT$factory $object" ;;
    streamlit) echo "streamlit run --server.port \$PORT --server.address 0.0.0.0 $object" ;;
    server | script) echo "$target" ;;
    site) printf '/runner/static %q\n' "$target" ;;
  esac
}
