# shellcheck shell=bash
# The steps of building a Python app, sourced by bin/compile. uv does the work for every kind of project.

# Python by the suite of Debian that has it, the preferred one first. Each is unpacked into a runtime of its own.
available=(3.13:trixie 3.14:forky 3.11:bookworm 3.9:bullseye)

install_uv() {
  local month made
  export UV_CACHE_DIR=$cache/uv UV_LINK_MODE=copy UV_NO_PROGRESS=1
  # Python itself is chosen here. Where operators name a mirror of uv's builds, uv has all versions.
  export UV_PYTHON_DOWNLOADS=never
  # pip looks for the best version in all indexes, and is told of them by these names.
  export UV_INDEX_STRATEGY=unsafe-best-match
  [ -z "${PIP_INDEX_URL:-}" ] || export UV_DEFAULT_INDEX=${UV_DEFAULT_INDEX:-$PIP_INDEX_URL}
  [ -z "${PIP_EXTRA_INDEX_URL:-}" ] || export UV_INDEX=${UV_INDEX:-$PIP_EXTRA_INDEX_URL}
  # A new one every month: a newer uv reads newer lock files.
  month=$(date +%Y.%m)
  if ! runtime tools uv "$month"; then
    made=$(mktemp -d)
    python3 -m pip install --quiet --disable-pip-version-check --no-warn-script-location --target "$made" uv ||
      fail 'cannot install uv, which installs the dependencies: does the Python package index answer?'
    put_runtime "$made"
  fi
  export PATH=$place/bin:$PATH
  # Where it was kept by earlier versions.
  rm -rf "$cache/python-tools"
}

# What the project says about its Python, the most exact source first.
asked_python() {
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
  local asked minor
  asked=$(asked_python)
  minor=$(python3 "$here/lib/versions.py" "$asked" "${available[@]%%:*}")
  if [ -n "$minor" ]; then
    install_from_debian "$minor"
  elif [ -n "${UV_PYTHON_INSTALL_MIRROR:-}" ]; then
    install_with_uv "$asked"
  else
    fail "there is no Python $asked on this platform; there are: $(printf '%s\n' "${available[@]%%:*}" | sort -V | paste -sd' ')." \
      "Write one of them into a file named .python-version and push again."
  fi
  echo "Python $("$python" -c 'import platform; print(platform.python_version())')$([ -z "$asked" ] || echo " (asked for: $asked)")"
  rm -rf .venv
  uv venv --quiet --no-config --seed --python "$python" .venv
  export VIRTUAL_ENV=$build/.venv PATH=$build/.venv/bin:$PATH
}

# Debian's packages lie one folder deeper than a runtime.
install_from_debian() {
  local minor=$1 suite entry made packages name
  for entry in "${available[@]}"; do [ "${entry%%:*}" != "$minor" ] || suite=${entry#*:}; done
  if ! runtime used python "$minor-$suite"; then
    echo "Downloading Python $minor"
    packages=("python$minor" "python$minor-minimal" "libpython$minor")
    for name in minimal stdlib dev; do packages+=("libpython$minor-$name"); done
    case $suite in
      bullseye) packages+=(python3-distutils python3-lib2to3 libssl1.1 libffi7 libmpdec3 libtirpc3 libnsl2) ;;
      bookworm) packages+=(python3-distutils python3-lib2to3 libtirpc3 libnsl2) ;;
    esac
    made=$(mktemp -d)
    debs_into "$made" "$suite" "${packages[@]}"
    [ ! -d "$made/lib" ] || cp -a "$made/lib/." "$made/usr/lib/"
    # Programs that contain Python are built with the shared library.
    find "$made/usr" -name '*.a' -delete
    rm -rf "$made/usr/share"
    # Before 3.12 a part of the standard library is a package of its own.
    [ ! -d "$made/usr/lib/python3/dist-packages" ] || cp -a "$made/usr/lib/python3/dist-packages/." "$made/usr/lib/python$minor/"
    ln -sfn "python$minor" "$made/usr/bin/python3"
    put_runtime "$made/usr"
    rm -rf "$made"
  fi
  python=$place/bin/python3
  libraries=$place/lib/$(uname -m)-linux-gnu:$place/lib
  export LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH} CPATH=$place/include${CPATH:+:$CPATH}
}

install_with_uv() {
  local made said folder range
  range=$(tr -d '[:space:]' <<<"$1")
  made=$(mktemp -d)
  echo "Downloading Python $range"
  said=$(UV_PYTHON_DOWNLOADS=manual uv python install --no-config --no-bin --install-dir "$made" "${range#python-}" 2>&1) ||
    fail "this project asks for Python $1, which cannot be fetched: $(tail -n 1 <<<"$said")"
  folder=$(find "$made" -mindepth 1 -maxdepth 1 -type d -name 'cpython-*' | head -n 1)
  runtime used python "$(basename "$folder")" || put_runtime "$folder"
  rm -rf "$made"
  python=$place/bin/python3 libraries=$place/lib
}

dependency_source() {
  local name
  for name in uv.lock poetry.lock Pipfile.lock Pipfile requirements.txt pyproject.toml setup.py; do
    if [ -f "$name" ]; then echo "$name"; return; fi
  done
  echo 'none stated'
}

install_dependencies() {
  needs_key || forget_key
  case $(dependency_source) in
    uv.lock) uv sync --frozen --no-dev --python "$python" ;;
    poetry.lock)
      uv tool install --quiet --python "$python" 'poetry>=2'
      # The app's own package is not installed: it is started from its folder.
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
  lead_to_app
}

# Whether a dependency is fetched by ssh.
needs_key() { grep -qsE 'git\+ssh://|ssh://|git@' requirements.txt pyproject.toml uv.lock poetry.lock Pipfile Pipfile.lock; }

# Programs name their Python by its path, which in the build is another one than when the app runs.
lead_to_app() {
  local here_now
  here_now=$(readlink -f "$build")
  [ "$here_now" != "$build" ] || return 0
  grep -lIrF "$here_now/.venv" .venv/bin .venv/lib/python*/site-packages/*.{pth,dist-info} 2>/dev/null |
    xargs -r -d '\n' sed -i "s,$here_now/.venv,$build/.venv,g" || true
}

# As the framework wants it in production. A project without a folder for them serves none.
collect_static_files() {
  local manage said
  [ -z "${DISABLE_COLLECTSTATIC:-}" ] || return 0
  manage=$(find . -maxdepth 3 -name manage.py -not -path './.venv/*' -not -path './node_modules/*' | head -n 1)
  [ -n "$manage" ] && python -c 'import django' 2>/dev/null || return 0
  step "Collecting static files ($manage collectstatic)"
  if said=$(python "$manage" collectstatic --noinput 2>&1); then
    tail -n 1 <<<"$said"
  elif grep -qE "STATIC_ROOT setting|Unknown command: 'collectstatic'" <<<"$said"; then
    echo 'None: the settings name no STATIC_ROOT'
  else
    tail -n 20 <<<"$said" >&2
    fail "$manage collectstatic failed (see above): set the variables that your settings need with 'flynn env set'," \
      "or switch this step off with 'flynn env set DISABLE_COLLECTSTATIC=1'"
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
