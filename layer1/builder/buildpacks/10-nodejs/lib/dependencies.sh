# shellcheck shell=bash
# Installs the dependencies of a Node.js app. Sourced by bin/compile.

# Whether the current directory defines a workspace, or is the app's and has a lock file.
is_install_root() {
  local name
  [ -f package.json ] || return 1
  for name in package-lock.json npm-shrinkwrap.json yarn.lock pnpm-lock.yaml bun.lock bun.lockb; do
    [ "$PWD" != "$build" ] || [ ! -f "$name" ] || return 0
  done
  [ -f pnpm-workspace.yaml ] || jq -e .workspaces package.json
}

# Runs a package.json script. npm would warn about settings that are meant for its child processes.
run() {
  local quiet=()
  [ "$1" != npm ] || quiet=(--loglevel=error)
  "$1" "${quiet[@]}" run "${@:2}"
}

install_dependencies() {
  local manager=$1
  [ "$manager" != pnpm ] || configure_pnpm
  if has_script heroku-prebuild; then
    use_downloads npm
    run "$(script_runner)" heroku-prebuild
  fi
  needs_key || forget_key
  [ "$manager" != yarn ] || configure_yarn
  # Options that load a package would break every script until that package is installed.
  if [[ ! $app_node_options =~ (^|\ )(-r|--require|--import|--loader|--experimental-loader) ]]; then
    export npm_config_node_options=$app_node_options
  fi
  advise_if 'OUTDATED_LOCKFILE|LOCKFILE_CONFIG_MISMATCH|are in sync|lockfile (needs to be updated|would have been modified|had changes)' \
    "The lock file does not match package.json: run '$manager install', commit the lock file, and push again."
  install_or_reuse "$manager"
  unset npm_config_node_options
}

install_packages() {
  if needs_key; then
    "install_with_$1" without
    forget_key
    run_install_scripts "$1"
  else
    "install_with_$1" with
  fi
}

# Whether a dependency is fetched by ssh, and there is a key for it.
needs_key() {
  ssh-add -l >/dev/null 2>&1 &&
    grep -qsE 'git\+ssh://|ssh://|git@' package.json package-lock.json npm-shrinkwrap.json yarn.lock pnpm-lock.yaml bun.lock
}

install_with_npm() {
  local options=(--include=dev --loglevel=error)
  [ "$1" = with ] || options+=(--ignore-scripts)
  if [ "${USE_NPM_INSTALL:-}" = true ]; then
    npm install "${options[@]}"
  elif [ -f package-lock.json ] || [ -f npm-shrinkwrap.json ]; then
    npm ci "${options[@]}"
  else
    npm install --no-package-lock "${options[@]}"
  fi
}

# Build scripts may call pnpm too, so its settings are variables. From version 11 on, it reads none of npm's.
configure_pnpm() {
  export npm_config_store_dir=$downloads/pnpm pnpm_config_store_dir=$downloads/pnpm
  # This check compares file times, and a reused layer is always older than the source.
  export npm_config_verify_deps_before_run=false pnpm_config_verify_deps_before_run=false
  pnpm_default registry "${npm_config_registry:-${NPM_CONFIG_REGISTRY:-}}"
  # Install scripts that nobody has approved are skipped with a warning, as before version 11.
  grep -qs '^strictDepBuilds:' pnpm-workspace.yaml || pnpm_default strict_dep_builds false
  # The buildpack installs the Node.js of devEngines.
  [[ $(dev_engines runtime) != node\ * ]] || pnpm_default runtime false
  # A cached result of an install script misses changes of the project, and lacks a browser that the script downloads.
  export npm_config_side_effects_cache=false pnpm_config_side_effects_cache=false
}

# Usage: pnpm_default SETTING VALUE. Sets the variable of a setting, unless the app has it in either spelling.
pnpm_default() {
  local name=pnpm_config_$1 upper=PNPM_CONFIG_${1^^}
  [ -z "$2" ] || [ -n "${!name:-}${!upper:-}" ] || export "$name=$2"
}

install_with_pnpm() {
  local options=(--prod=false --reporter=append-only)
  [ ! -f pnpm-lock.yaml ] || options+=(--frozen-lockfile)
  [ "$1" = with ] || options+=(--ignore-scripts)
  CI=true pnpm install "${options[@]}"
}

install_with_bun() {
  local options=(--no-progress --backend=copyfile)
  if [ -f bun.lock ] || [ -f bun.lockb ]; then options+=(--frozen-lockfile); fi
  [ "$1" = with ] || options+=(--ignore-scripts)
  NODE_ENV=development bun install "${options[@]}"
}

install_with_yarn() {
  if ! is_berry yarn; then
    local options=(--non-interactive --production=false --ignore-engines)
    [ ! -f yarn.lock ] || options+=(--frozen-lockfile)
    [ "$1" = with ] || options+=(--ignore-scripts)
    NODE_ENV=development yarn install "${options[@]}"
    return
  fi
  [ "$1" = with ] || export YARN_ENABLE_SCRIPTS=false
  # Only the Yarn version that wrote a lock file leaves it unchanged.
  if [ -n "$(exact_manager yarn)" ] || grep -qs '^yarnPath:' .yarnrc.yml; then
    yarn install --immutable
  else
    # Yarn ran install scripts by default before lock file version 9.
    if [[ $(yarn_of_lock) != '>=4' ]]; then export YARN_ENABLE_SCRIPTS=${YARN_ENABLE_SCRIPTS:-true}; fi
    yarn install --no-immutable
  fi
  unset YARN_ENABLE_SCRIPTS
}

# Usage: is_berry MANAGER. Whether it is Yarn 2 or later, after configure_yarn.
is_berry() { [[ $1 = yarn && $yarn_version != [01].* ]]; }

# Yarn from 2 on reads none of npm's settings.
configure_yarn() {
  local registry proxy
  yarn_version=$(yarn --version)
  is_berry yarn || return 0
  unset YARN_CACHE_FOLDER
  # Packages stay in the app's directory: without node_modules it runs from there.
  [ -n "${YARN_ENABLE_GLOBAL_CACHE:-}" ] || export YARN_ENABLE_GLOBAL_CACHE=false
  export YARN_ENABLE_TELEMETRY=0 YARN_ENABLE_PROGRESS_BARS=0 YARN_ENABLE_COLORS=0 YARN_ENABLE_INLINE_BUILDS=1
  registry=${npm_config_registry:-${NPM_CONFIG_REGISTRY:-}}
  proxy=${HTTPS_PROXY:-${https_proxy:-}}
  [ -z "$registry" ] || export YARN_NPM_REGISTRY_SERVER=${registry%/}
  [ -z "$proxy" ] || export YARN_HTTPS_PROXY=$proxy
}

run_install_scripts() {
  local script
  case $1 in
    pnpm) pnpm rebuild ;;
    yarn) if is_berry yarn; then yarn rebuild; else npm rebuild --force --loglevel=error; fi ;;
    npm) npm rebuild --loglevel=error ;;
    # Bun has no rebuild command. This installs from the cache, and runs the app's own scripts too.
    bun) rm -rf node_modules; install_with_bun with; return ;;
  esac
  for script in preinstall install postinstall prepare; do
    if has_script "$script"; then run "$1" "$script"; fi
  done
}
