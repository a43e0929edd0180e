# shellcheck shell=bash
# Installs a Python app's dependencies into .venv. Other people's packages are a layer; the project's own are installed
# on top of it in every build. Sourced by bin/compile, in the app's directory.

install_dependencies() {
  local source input_files inputs_key resolved
  source=$(dependency_source)
  needs_key || forget_key
  [ "$source" != uv.lock ] || check_uv_lock
  rm -rf .venv
  export VIRTUAL_ENV=$build/.venv UV_PROJECT_ENVIRONMENT=$build/.venv PATH=$build/.venv/bin:$PATH
  choose_dependency_key "$source"
  install_layer python "$dependency_key" fill_venv "$source"
  forget_key
  mark_packages
  [ ! -f .venv/outdated-lock ] || warn "Pipfile.lock is outdated, so changes to Pipfile are ignored: run 'pipenv lock' and commit the result"
  case $source in
    uv.lock) sync_uv_lock --quiet ;;
    poetry.lock | pdm.lock) install_own_package ;;
    # As with a lock file, uv's rule decides whether the project is a package.
    pyproject.toml) if grep -qE '^(\[build-system\]|package *= *true)' pyproject.toml; then install_editable; else install_own_package; fi ;;
  esac
  finish_packages
}

# Usage: choose_dependency_key SOURCE. Sets $dependency_key from $inputs_key, the hash of $input_files, and from
# $resolved, the day on which versions are resolved.
choose_dependency_key() {
  local found lines
  dependency_key='' inputs_key='' resolved=$(today)
  found=$(/usr/bin/python3 -I "$here/lib/dependency_inputs.py" inputs "$1" "$top")
  mapfile -t lines <<<"$found"
  if [ -n "${lines[0]}" ]; then
    explain_reinstall "${lines[0]}"
    return
  fi
  input_files=("${lines[@]:1}")
  inputs_key=$(layer_key "$1 $python $uv_bin $(system_packages)" "${input_files[@]}")
  case $1 in
    uv.lock | poetry.lock | pylock.toml | 'none declared') resolved=locked ;;
    *) if grep -qs "^$inputs_key " "$cache/python-pinned"; then resolved=$(cut -d' ' -f2 "$cache/python-pinned"); fi ;;
  esac
  dependency_key=$(layer_key "$inputs_key $resolved")
}

# Usage: record_if_pinned FILE. Only an installation shows whether the requirements also pin all indirect dependencies.
# If they do, later builds keep this day in the key.
record_if_pinned() {
  if [ -n "$inputs_key" ] && /usr/bin/python3 -I "$here/lib/dependency_inputs.py" pinned "$1"; then
    echo "$inputs_key $resolved" >"$cache/python-pinned"
  fi
}

# Usage: fill_venv SOURCE. Installs with the download cache.
fill_venv() {
  local name
  mark_packages
  discard_stale_downloads "$(system_packages)" uv
  UV_CACHE_DIR=$downloads/uv install_third_party "$1"
  finish_packages
  [ -n "$dependency_key" ] || return 0
  name=$(/usr/bin/python3 -I "$here/lib/dependency_inputs.py" installed "${input_files[@]}")
  [ -z "$name" ] || forbid_reuse "$name is a local package"
}

# Makes new packages reproducible, and compiles them.
finish_packages() {
  local file
  # uv records the times of local packages.
  for file in .venv/lib/python*/site-packages/*.dist-info/uv_cache.json; do
    [ -f "$file" ] || continue
    rm "$file"
    sed -i '/\.dist-info\/uv_cache\.json,/d' "${file%/*}/RECORD"
  done
  # A later run of uv would open this file for writing, which counts as a change of the layer.
  rm -f .venv/.lock
  compile_new_packages
}

create_venv() {
  local create=(uv venv --quiet --no-config --no-project --python "$python" .venv)
  if ! "${create[@]}" --seed; then
    warn 'Cannot install pip (see above): continuing without it'
    forbid_reuse
    rm -rf .venv
    "${create[@]}"
  fi
}

install_third_party() {
  local install=(uv pip install --no-config)
  # uv does not check whether the file behind a URL has been replaced.
  [ -n "$dependency_key" ] || install+=(--refresh)
  create_venv
  case $1 in
    uv.lock) sync_uv_lock --no-install-local ;;
    poetry.lock) run_tool poetry install --no-interaction --no-ansi --only main --no-root ;;
    Pipfile.lock | Pipfile)
      if [ "$1" = Pipfile ]; then
        PIPENV_YES=1 run_tool pipenv lock
      elif [ -f Pipfile ] && [[ $(run_tool pipenv verify 2>&1) = *out-of-date* ]]; then
        touch .venv/outdated-lock
      fi
      run_tool pipenv requirements >"$TMPDIR/requirements.txt"
      "${install[@]}" -r - <"$TMPDIR/requirements.txt"
      [ "$1" = Pipfile ] || record_if_pinned "$TMPDIR/requirements.txt" ;;
    pdm.lock)
      PDM_CHECK_UPDATE=false run_tool pdm export --prod --no-hashes --output "$TMPDIR/requirements.txt"
      # Without the hashes, uv cannot tell that its cached copy of an archive is outdated.
      if [ -n "$dependency_key" ] && grep -q ' @ http' "$TMPDIR/requirements.txt"; then install+=(--refresh); fi
      "${install[@]}" -r - <"$TMPDIR/requirements.txt"
      record_if_pinned "$TMPDIR/requirements.txt" ;;
    requirements.txt)
      "${install[@]}" -r requirements.txt
      record_if_pinned requirements.txt ;;
    pylock.toml | pyproject.toml) "${install[@]}" -r "$1" ;;
    setup.py) "${install[@]}" . ;;
    *) echo 'No dependencies' ;;
  esac
}

sync_uv_lock() {
  local options=("$@" --no-compile-bytecode)
  if grep -q '^\[tool\.uv\.workspace' pyproject.toml; then options+=(--all-packages); fi
  uv sync --frozen --no-dev "${options[@]}" --python "$python"
}

# Identifies the environment for the keys of layers that depend on it.
installed_packages() { printf '%s\n' "$python" .venv/lib/python*/site-packages/*.dist-info; }

# For installations that are not a layer, but may be large. They have their own cache, because the build may have created
# archives since the dependencies were installed.
use_download_cache() {
  fetch_downloads
  discard_stale_downloads "$(system_packages)" uv-other
  export UV_CACHE_DIR=$downloads/uv-other
}
