# shellcheck shell=bash
# The steps of building a Python app, sourced by bin/compile. uv does the work for every kind of project.

# Python versions and the Debian suites that provide them, the default first. Each becomes a separate runtime.
available=(3.13:trixie 3.14:forky 3.11:bookworm 3.9:bullseye)

install_uv() {
  local month staging
  export UV_CACHE_DIR=$cache/uv UV_LINK_MODE=copy UV_NO_PROGRESS=1
  # This buildpack selects Python. uv downloads one only if the operator has configured a mirror.
  export UV_PYTHON_DOWNLOADS=never
  # Match pip: pick the best version across all indexes, and honour its index variables.
  export UV_INDEX_STRATEGY=unsafe-best-match
  [ -z "${PIP_INDEX_URL:-}" ] || export UV_DEFAULT_INDEX=${UV_DEFAULT_INDEX:-$PIP_INDEX_URL}
  [ -z "${PIP_EXTRA_INDEX_URL:-}" ] || export UV_INDEX=${UV_INDEX:-$PIP_EXTRA_INDEX_URL}
  # Update monthly, because newer lock files need a newer uv.
  month=$(date +%Y.%m)
  if ! runtime tools uv "$month"; then
    staging=$(mktemp -d)
    python3 -m pip install --quiet --disable-pip-version-check --no-warn-script-location --target "$staging" uv ||
      fail 'cannot install uv, which installs the dependencies: check that the Python package index is reachable'
    put_runtime "$staging"
  fi
  export PATH=$place/bin:$PATH
  # Earlier versions cached uv here.
  rm -rf "$cache/python-tools"
}

# The Python version that the project requests, from the most specific source.
requested_python() {
  if [ -f .python-version ]; then
    grep -vE '^[[:space:]]*(#|$)' .python-version | head -n 1
  elif [ -f runtime.txt ]; then
    head -n 1 runtime.txt
  elif [ -f Pipfile ]; then
    sed -nE "s/^python_(full_)?version *= *[\"']([^\"']+)[\"'].*/\2/p" Pipfile | tail -n 1
  elif [ -f pyproject.toml ]; then
    python3 - <<'PYTHON'
import sys, tomllib
try:
    project = tomllib.load(open("pyproject.toml", "rb"))
except tomllib.TOMLDecodeError as error:
    sys.exit(f" !     pyproject.toml is not valid: {error}")
poetry = project.get("tool", {}).get("poetry", {}).get("dependencies", {}).get("python", "")
print(project.get("project", {}).get("requires-python") or (poetry if isinstance(poetry, str) else ""))
PYTHON
  fi
}

choose_python() {
  local requested minor
  requested=$(requested_python)
  minor=$(python3 "$here/lib/versions.py" "$requested" "${available[@]%%:*}")
  if [ -n "$minor" ]; then
    install_from_debian "$minor"
  elif [ -n "${UV_PYTHON_INSTALL_MIRROR:-}" ]; then
    install_with_uv "$requested"
  else
    fail "Python $requested is not available. Available versions: $(printf '%s\n' "${available[@]%%:*}" | sort -V | paste -sd' ')." \
      "Put one of them in a file named .python-version and push again."
  fi
  echo "Python $("$python" -c 'import platform; print(platform.python_version())')$([ -z "$requested" ] || echo " (requested: $requested)")"
  rm -rf .venv
  uv venv --quiet --no-config --seed --python "$python" .venv
  export VIRTUAL_ENV=$build/.venv PATH=$build/.venv/bin:$PATH
}

# Debian installs below usr/, which becomes the root of the runtime.
install_from_debian() {
  local minor=$1 suite entry staging packages name
  for entry in "${available[@]}"; do [ "${entry%%:*}" != "$minor" ] || suite=${entry#*:}; done
  if ! runtime used python "$minor-$suite"; then
    echo "Downloading Python $minor"
    packages=("python$minor" "python$minor-minimal" "libpython$minor")
    for name in minimal stdlib dev; do packages+=("libpython$minor-$name"); done
    case $suite in
      bullseye) packages+=(python3-distutils python3-lib2to3 libssl1.1 libffi7 libmpdec3 libtirpc3 libnsl2) ;;
      bookworm) packages+=(python3-distutils python3-lib2to3 libtirpc3 libnsl2) ;;
    esac
    staging=$(mktemp -d)
    debs_into "$staging" "$suite" "${packages[@]}"
    [ ! -d "$staging/lib" ] || cp -a "$staging/lib/." "$staging/usr/lib/"
    # Programs that embed Python link against the shared library.
    find "$staging/usr" -name '*.a' -delete
    rm -rf "$staging/usr/share"
    # Before 3.12 a part of the standard library is a package of its own.
    [ ! -d "$staging/usr/lib/python3/dist-packages" ] || cp -a "$staging/usr/lib/python3/dist-packages/." "$staging/usr/lib/python$minor/"
    ln -sfn "python$minor" "$staging/usr/bin/python3"
    put_runtime "$staging/usr"
    rm -rf "$staging"
  fi
  python=$place/bin/python3
  libraries=$place/lib/$(uname -m)-linux-gnu:$place/lib
  export LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH} CPATH=$place/include${CPATH:+:$CPATH}
}

install_with_uv() {
  local staging output directory range
  range=$(tr -d '[:space:]' <<<"$1")
  staging=$(mktemp -d)
  echo "Downloading Python $range"
  output=$(UV_PYTHON_DOWNLOADS=manual uv python install --no-config --no-bin --install-dir "$staging" "${range#python-}" 2>&1) ||
    fail "cannot download Python $1: $(tail -n 1 <<<"$output")"
  directory=$(find "$staging" -mindepth 1 -maxdepth 1 -type d -name 'cpython-*' | head -n 1)
  runtime used python "$(basename "$directory")" || put_runtime "$directory"
  rm -rf "$staging"
  python=$place/bin/python3 libraries=$place/lib
}

dependency_source() {
  local name
  for name in uv.lock poetry.lock Pipfile.lock Pipfile requirements.txt pyproject.toml setup.py; do
    if [ -f "$name" ]; then echo "$name"; return; fi
  done
  echo 'none declared'
}

install_dependencies() {
  needs_key || forget_key
  case $(dependency_source) in
    uv.lock) uv sync --frozen --no-dev --python "$python" ;;
    poetry.lock)
      uv tool install --quiet --python "$python" 'poetry>=2'
      # The app's own package is not installed: it is started from its directory.
      "$(uv tool dir --bin)/poetry" install --no-interaction --no-ansi --only main --no-root ;;
    Pipfile.lock | Pipfile)
      uv tool install --quiet --python "$python" pipenv
      [ -f Pipfile.lock ] || PIPENV_YES=1 "$(uv tool dir --bin)/pipenv" lock
      "$(uv tool dir --bin)/pipenv" requirements >"$TMPDIR/requirements.txt"
      uv pip install --no-config -r "$TMPDIR/requirements.txt" ;;
    requirements.txt) uv pip install --no-config -r requirements.txt ;;
    pyproject.toml) uv pip install --no-config -r pyproject.toml ;;
    setup.py) uv pip install --no-config . ;;
    *) echo 'No dependencies' ;;
  esac
  forget_key
  relocate_venv
}

# Whether a dependency is fetched by ssh.
needs_key() { grep -qsE 'git\+ssh://|ssh://|git@' requirements.txt pyproject.toml uv.lock poetry.lock Pipfile Pipfile.lock; }

# Shebangs contain the build's real path, which differs from the path at run time.
relocate_venv() {
  local real_build
  real_build=$(readlink -f "$build")
  [ "$real_build" != "$build" ] || return 0
  grep -lIrF "$real_build/.venv" .venv/bin .venv/lib/python*/site-packages/*.{pth,dist-info} 2>/dev/null |
    xargs -r -d '\n' sed -i "s,$real_build/.venv,$build/.venv,g" || true
}

# Runs Django's collectstatic. Projects without STATIC_ROOT are skipped.
collect_static_files() {
  local manage output
  [ -z "${DISABLE_COLLECTSTATIC:-}" ] || return 0
  manage=$(find . -maxdepth 3 -name manage.py -not -path './.venv/*' -not -path './node_modules/*' | head -n 1)
  [ -n "$manage" ] && python -c 'import django' 2>/dev/null || return 0
  step "Collecting static files ($manage collectstatic)"
  if output=$(python "$manage" collectstatic --noinput 2>&1); then
    tail -n 1 <<<"$output"
  elif grep -qE "STATIC_ROOT setting|Unknown command: 'collectstatic'" <<<"$output"; then
    echo 'Skipped: STATIC_ROOT is not set'
  else
    tail -n 20 <<<"$output" >&2
    fail "$manage collectstatic failed (see above): set the variables that your settings need with 'flynn env set'," \
      "or disable this step with 'flynn env set DISABLE_COLLECTSTATIC=1'"
  fi
}

write_profile() {
  mkdir -p .profile.d
  cat >.profile.d/python.sh <<PROFILE
export VIRTUAL_ENV=/app/.venv PATH="/app/.venv/bin:\$PATH"
export LD_LIBRARY_PATH="$libraries\${LD_LIBRARY_PATH:+:\$LD_LIBRARY_PATH}"
export PYTHONUNBUFFERED="\${PYTHONUNBUFFERED:-1}" PYTHONHASHSEED="\${PYTHONHASHSEED:-random}"
export FORWARDED_ALLOW_IPS="\${FORWARDED_ALLOW_IPS:-*}"
PROFILE
  [ -z "${FLYNN_EXPORT:-}" ] || cp .profile.d/python.sh "$FLYNN_EXPORT"
}
