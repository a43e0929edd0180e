# shellcheck shell=bash
# Reuses the previous build's packages while the inputs of the install are unchanged. Sourced by bin/compile.

# Usage: install_or_reuse MANAGER
install_or_reuse() {
  local key scripts=() script
  find_install_key "$1"
  # The project's own scripts may read any file, so they run in every build and not as part of the install.
  if [ "${#scripts[@]}" -gt 0 ]; then
    mv package.json "$TMPDIR/original-package.json"
    jq 'del(.scripts.postinstall, .scripts.prepare)' "$TMPDIR/original-package.json" >package.json
  fi
  install_layer nodejs "$key" install_and_check "$1"
  forget_key
  [ "${#scripts[@]}" -eq 0 ] || mv "$TMPDIR/original-package.json" package.json
  if scripts_install_packages; then use_downloads "$1"; fi
  for script in "${scripts[@]}"; do run_as_in_install "$1" "$script"; done
}

# Sets $key, and $scripts to the project's scripts that must run after the install.
find_install_key() {
  local manager=$1 result words day=
  key='' scripts=()
  ! is_berry "$manager" || manager=berry
  if [ "${NODE_MODULES_CACHE:-}" = false ]; then
    result='reinstall NODE_MODULES_CACHE is false'
  elif has_script heroku-prebuild; then
    result='reinstall package.json has the script heroku-prebuild'
  elif [ -L package.json ]; then
    result='reinstall package.json is a symbolic link'
  else
    result=$(/usr/bin/python3 -I "$here/lib/reuse.py" inputs "$manager" "$top")
  fi
  if [[ $result = reinstall\ * ]]; then
    explain_reinstall "${result#* }"
    return
  fi
  read -ra words <<<"$result"
  scripts=("${words[@]:2}")
  is_pinned "$manager" || day=$(today)
  key=$(layer_key "$manager ${words[1]} $day $(system_packages)")
}

# Whether the install fails rather than select a version that the lock file lacks.
is_pinned() {
  case $1 in
    npm) [ "${USE_NPM_INSTALL:-}" != true ] && { [ -f package-lock.json ] || [ -f npm-shrinkwrap.json ]; } ;;
    pnpm) [ -f pnpm-lock.yaml ] ;;
    bun) [ -f bun.lock ] || [ -f bun.lockb ] ;;
    # If Yarn 2 has to change the lock file, the builder refuses to reuse the layer.
    berry) [ -f yarn.lock ] ;;
    # Yarn 1 does not check the dependencies of members.
    yarn) [ -f yarn.lock ] && ! may_have_key workspaces ;;
  esac
}

# Only the installed packages tell which of them have install scripts, and whether an optional one has failed.
install_and_check() {
  local reason
  use_downloads "$1"
  # heroku-prebuild may have created an archive.
  ! has_script heroku-prebuild || discard_stale_downloads '' npm yarn pnpm bun
  install_packages "$1"
  [ -n "$key" ] || return 0
  reason=$(/usr/bin/python3 -I "$here/lib/reuse.py" installed)
  [ -z "$reason" ] || forbid_reuse "$reason"
}

# Makes the package managers use the download cache. Without this, they start with empty caches.
use_downloads() {
  [ "$npm_config_cache" != "$downloads/npm" ] || return 0
  fetch_downloads
  [ "${NODE_MODULES_CACHE:-}" != false ] || discard "$downloads"/{npm,yarn,pnpm,bun} "$cache/next"
  discard_stale_downloads '' npm yarn pnpm bun
  # Yarn, pnpm and Bun do not revalidate a URL that they have cached.
  ! has_unlocked_url "$1" || discard "$downloads"/{yarn,pnpm,bun}
  export npm_config_cache=$downloads/npm BUN_INSTALL_CACHE_DIR=$downloads/bun
  is_berry "$1" || export YARN_CACHE_FOLDER=$downloads/yarn
}

has_unlocked_url() {
  ! is_pinned "$1" &&
    jq -e 'any(.dependencies, .devDependencies, .optionalDependencies | objects | .[]; tostring | test("^https?:"))' package.json >/dev/null
}

# Whether the remaining scripts seem to download packages or to read pnpm's store. SvelteKit's adapter-auto adds an adapter.
scripts_install_packages() {
  grep -qE '\b(p?npm|yarn|bun) ([^"&;]* )?(install|ci|i|add|dlx|deploy|fetch|licenses|prune|rebuild)\b|@sveltejs/adapter-auto' package.json "$build/package.json"
}

# Usage: run_as_in_install MANAGER SCRIPT. Runs a script with the settings that the install would pass to it.
run_as_in_install() {
  case $1 in
    npm) run npm "$2" --include=dev ;;
    pnpm) CI=true run pnpm "$2" ;;
    yarn) NODE_ENV=development yarn --ignore-engines run "$2" ;;
    bun) NODE_ENV=development run bun "$2" ;;
  esac
}
