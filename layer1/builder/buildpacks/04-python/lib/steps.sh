# shellcheck shell=bash
# The steps of building a Python app, sourced by bin/compile. uv does the work for every kind of project.

# The files that can list dependencies. Lock files and pinned versions come first.
dependency_sources() {
  local name
  if [ -f pyproject.toml ] && [ ! -f requirements.txt ] && [ ! -f poetry.lock ] && [ ! -f uv.lock ] &&
    [ -n "$(find_upwards test -f uv.lock)" ]; then echo uv.lock; fi
  for name in uv.lock poetry.lock Pipfile.lock requirements.txt pdm.lock pylock.toml Pipfile pyproject.toml setup.py; do
    [ ! -f "$name" ] || echo "$name"
  done
}

dependency_source() { dependency_sources | awk 'NR == 1 { print } END { if (!NR) print "none declared" }'; }

warn_unused_sources() {
  local used name
  used=$(dependency_source)
  while read -r name; do
    case $used:$name in
      Pipfile.lock:Pipfile | *:pyproject.toml | *:setup.py) ;;
      *) warn "Ignoring $name, because $used takes precedence: remove the one that you do not use" ;;
    esac
  done < <(dependency_sources | tail -n +2)
  warn_ignored environment.yml 'Conda environments are not installed. List the packages in requirements.txt, or use a Dockerfile'
}

# Usage: run_tool NAME ARGUMENT…. Runs a package manager from an environment of its own. Current releases need a newer
# Python than some apps.
run_tool() {
  local interpreter=$python
  if [[ $("$python" -V) = 'Python 3.'[89].* && $1 != pipenv ]]; then interpreter=/usr/bin/python3; fi
  uv tool run --quiet --no-config --python "$interpreter" "$@"
}

# `uv sync --locked` would also refuse a lock file that was created with another index than the build's mirror.
check_uv_lock() {
  local missing
  missing=$(/usr/bin/python3 -I "$here/lib/uv_lock.py" "$(find_upwards test -f uv.lock)/uv.lock")
  [ -z "$missing" ] || cannot_work "uv.lock is outdated: it lacks $missing from pyproject.toml. Run 'uv lock' and commit the result."
}

# A project with a src/ directory or with commands of its own only runs when it is installed. Others run from their
# directory.
install_own_package() {
  compgen -G 'src/*/*.py' >/dev/null || grep -qE '^\[(project|tool\.poetry)\.scripts' pyproject.toml || return 0
  install_editable
}

install_editable() {
  if grep -qE '^(package-mode|package|distribution) *= *false' pyproject.toml; then return 0; fi
  forget_key
  uv pip install --no-config --no-deps --editable . ||
    warn 'Cannot install the project itself (see above), so its package and commands may be missing'
}

# Makes `poetry run COMMAND` and the like work in a Procfile, without installing these tools in the slug.
install_run_commands() {
  local name
  for name in poetry pipenv pdm; do
    if [ ! -e ".venv/bin/$name" ] && grep -qsw "$name" Procfile; then install -m 755 "$here/lib/run" ".venv/bin/$name"; fi
  done
}

download_nltk_data() {
  local names
  [ -f nltk.txt ] || return 0
  if ! has_package nltk; then
    warn_ignored nltk.txt 'nltk is not among the dependencies'
    return 0
  fi
  step 'Downloading the data in nltk.txt'
  read -d '' -ra names <nltk.txt || true
  mkdir -p .flynn
  install_layer nltk "$(layer_key "$(today) $(installed_packages)" nltk.txt)" run_nltk_downloader "${names[@]}"
  ln -sr .flynn/nltk_data .venv/
}

run_nltk_downloader() {
  python -c 'import nltk, sys; sys.exit(not nltk.download(sys.argv[1:], ".flynn/nltk_data"))' "$@" ||
    fail 'cannot download the data in nltk.txt (see above)'
}

# Whether a dependency is fetched by ssh.
needs_key() {
  local root
  root=$(find_upwards test -f uv.lock)
  grep -qsE 'git\+ssh://|ssh://|git@' requirements.txt pyproject.toml "${root:-.}/uv.lock" poetry.lock Pipfile Pipfile.lock
}

write_profile() {
  mkdir -p .profile.d
  cat >.profile.d/python.sh <<PROFILE
export VIRTUAL_ENV="$build/.venv" PATH="$build/.venv/bin:\$PATH"
export PYTHONUNBUFFERED="\${PYTHONUNBUFFERED:-1}" PYTHONHASHSEED="\${PYTHONHASHSEED:-random}"
export FORWARDED_ALLOW_IPS="\${FORWARDED_ALLOW_IPS:-*}"
PROFILE
  [ -z "$libraries" ] || echo "export LD_LIBRARY_PATH=\"$libraries\${LD_LIBRARY_PATH:+:\$LD_LIBRARY_PATH}\"" >>.profile.d/python.sh
  if uses_uv; then
    # `uv run` uses the environment as it was built.
    cat >>.profile.d/python.sh <<PROFILE
export PATH="\$PATH:$uv_bin" UV_NO_SYNC=1 UV_PYTHON="\$VIRTUAL_ENV/bin/python" UV_PYTHON_DOWNLOADS=never
export UV_PROJECT_ENVIRONMENT="\$VIRTUAL_ENV" UV_CACHE_DIR="\${UV_CACHE_DIR:-/tmp/uv}"
PROFILE
  fi
  framework_profile >>.profile.d/python.sh
  [ -z "${FLYNN_EXPORT:-}" ] || cp .profile.d/python.sh "$FLYNN_EXPORT"
}
