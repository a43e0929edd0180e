# shellcheck shell=bash
# Dependencies and build scripts of a Node.js app, sourced by bin/compile.

# Whether package.json may contain the key, literally or with escapes. This is much faster than starting jq.
may_have_key() {
  local text=
  read -rd '' text <package.json || true
  [[ $text = *"\"$1\""* || $text = *\\[u/]* ]]
}

has_script() { may_have_key "$1" && jq -e --arg name "$1" '.scripts[$name] // empty | length > 0' package.json >/dev/null; }

depends_on() {
  may_have_key "$1" && jq -e --arg name "$1" '(.dependencies // {}) + (.devDependencies // {}) | has($name)' package.json >/dev/null
}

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
  local manager=$1 scripts=with
  export YARN_CACHE_FOLDER=$cache/yarn
  [ "${NODE_MODULES_CACHE:-}" != false ] || rm -rf "${cache:?}"/{npm/*,yarn,pnpm,bun,next}
  if has_script heroku-prebuild; then run npm heroku-prebuild; fi
  # Options that load a package would break every script until that package is installed.
  if [[ ! $app_node_options =~ (^|\ )(-r|--require|--import|--loader|--experimental-loader) ]]; then
    export npm_config_node_options=$app_node_options
  fi
  if needs_key; then scripts=without; else forget_key; fi
  "install_with_$manager" "$scripts"
  if [ "$scripts" = without ]; then
    forget_key
    run_install_scripts "$manager"
  fi
  unset npm_config_node_options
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

install_with_pnpm() {
  local options=(--prod=false --reporter=append-only "--store-dir=$cache/pnpm")
  [ ! -f pnpm-lock.yaml ] || options+=(--frozen-lockfile)
  [ "$1" = with ] || options+=(--ignore-scripts)
  CI=true pnpm install "${options[@]}"
}

install_with_bun() {
  local options=(--no-progress --backend=copyfile)
  if [ -f bun.lock ] || [ -f bun.lockb ]; then options+=(--frozen-lockfile); fi
  [ "$1" = with ] || options+=(--ignore-scripts)
  NODE_ENV=development BUN_INSTALL_CACHE_DIR=$cache/bun bun install "${options[@]}"
}

install_with_yarn() {
  if yarn_is_classic; then
    local options=(--non-interactive --production=false --ignore-engines)
    [ ! -f yarn.lock ] || options+=(--frozen-lockfile)
    [ "$1" = with ] || options+=(--ignore-scripts)
    NODE_ENV=development yarn install "${options[@]}"
    return
  fi
  configure_yarn
  [ "$1" = with ] || export YARN_ENABLE_SCRIPTS=false
  # Packages stay in the app's directory: without node_modules it runs from there.
  [ -n "${YARN_ENABLE_GLOBAL_CACHE:-}" ] || export YARN_ENABLE_GLOBAL_CACHE=false
  unset YARN_CACHE_FOLDER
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

yarn_is_classic() { [[ $(yarn --version) = [01].* ]]; }

# Yarn from 2 on reads none of npm's settings.
configure_yarn() {
  local registry proxy
  export YARN_ENABLE_TELEMETRY=0 YARN_ENABLE_PROGRESS_BARS=0 YARN_ENABLE_COLORS=0 YARN_ENABLE_INLINE_BUILDS=1
  registry=${npm_config_registry:-${NPM_CONFIG_REGISTRY:-}}
  proxy=${HTTPS_PROXY:-${https_proxy:-}}
  [ -z "$registry" ] || export YARN_NPM_REGISTRY_SERVER=${registry%/}
  [ -z "$proxy" ] || export YARN_HTTPS_PROXY=$proxy
}

run_install_scripts() {
  local script
  case $1 in
    pnpm) pnpm rebuild "--store-dir=$cache/pnpm" ;;
    yarn) if yarn_is_classic; then npm rebuild --loglevel=error; else yarn rebuild; fi ;;
    npm) npm rebuild --loglevel=error ;;
    # Bun has no rebuild command. This installs from the cache, and runs the app's own scripts too.
    bun) rm -rf node_modules; install_with_bun with; return ;;
  esac
  for script in preinstall install postinstall prepare; do
    if has_script "$script"; then run "$1" "$script"; fi
  done
}

# Builds the packages of the workspace that the app depends on.
build_workspace_dependencies() {
  local directory directories
  [ "$root" != "$build" ] || return 0
  mapfile -t directories < <("$here/lib/workspace.cjs" "$root" "$build")
  for directory in "${directories[@]}"; do
    cd "$directory"
    if has_script build; then NODE_ENV=${NODE_ENV:-production} run "$1" build; fi
  done
}

run_build_scripts() {
  local script flags
  read -ra flags <<<"${NODE_BUILD_FLAGS:-}"
  [ "$1" != npm ] || [ "${#flags[@]}" -eq 0 ] || flags=(-- "${flags[@]}")
  if [ -n "$(package '.cacheDirectories // .cache_directories')" ]; then
    warn 'Ignoring cacheDirectories in package.json: package downloads and the Next.js cache are kept automatically'
  fi
  export NODE_ENV=${NODE_ENV:-production}
  [ -z "$app_node_options" ] || export NODE_OPTIONS=$app_node_options
  if has_script heroku-postbuild; then script=heroku-postbuild; else script=build; fi
  if has_script "$script"; then
    # This makes SvelteKit's adapter-auto select the Node.js adapter.
    if depends_on @sveltejs/adapter-auto; then export GCP_BUILDPACKS=1; fi
    restore_next_cache
    run "$1" "$script" "${flags[@]}"
    keep_next_cache
  else
    echo 'None'
  fi
  unset NODE_OPTIONS
}

# The Next.js cache speeds up the next build but is not needed at run time.
restore_next_cache() {
  if depends_on next && [ -d "$cache/next" ] && [ ! -e .next ]; then
    mkdir .next
    mv "$cache/next" .next/cache
  fi
}

keep_next_cache() {
  [ -d .next/cache ] || return 0
  rm -rf "$cache/next"
  cp -a .next/cache "$cache/next"
  rm -rf .next/cache/{swc,turbopack,webpack}
}

prune() {
  local reason
  reason=$(why_not_prune "$1")
  if [ -n "$reason" ]; then
    echo "Skipped: $reason"
  elif [ -f .pnp.cjs ]; then
    prune_plug_and_play
  elif [ -d node_modules ]; then
    "$here/lib/prune.cjs" .
  fi
}

why_not_prune() {
  local production
  case $1 in
    npm) production=${NPM_CONFIG_PRODUCTION:-${npm_config_production:-}} ;;
    yarn) production=${YARN_PRODUCTION:-} ;;
    *) production= ;;
  esac
  if [ "$production" = false ]; then
    echo "production mode is disabled for $1"
  elif [ "${PNPM_SKIP_PRUNING:-}" = true ] || [ "${YARN2_SKIP_PRUNING:-}" = true ]; then
    echo 'PNPM_SKIP_PRUNING or YARN2_SKIP_PRUNING is set'
  elif [ "$NODE_ENV" != production ]; then
    echo "NODE_ENV is $NODE_ENV"
  fi
}

# With Plug'n'Play, .pnp.cjs lists the packages. Yarn regenerates it for production.
prune_plug_and_play() {
  local archive
  if [[ $(yarn --version) = [23].* ]]; then
    echo 'Skipped: pruning requires Yarn 4 or later'
    return
  fi
  yarn workspaces focus --all --production
  for archive in .yarn/cache/*.zip; do
    grep -qF "${archive##*/}" .pnp.cjs || rm -f "$archive"
  done
}

# These servers listen only on localhost by default.
listen_on_all_addresses() {
  local name
  if depends_on fastify-cli; then echo 'export FASTIFY_ADDRESS="${FASTIFY_ADDRESS:-0.0.0.0}"'; fi
  for name in astro nuxt @adonisjs/core; do
    if depends_on "$name"; then echo 'export HOST="${HOST:-0.0.0.0}"'; fi
  done
}

write_profile() {
  mkdir -p .profile.d
  cat >.profile.d/nodejs.sh <<PROFILE
export PATH="$programs:$build/node_modules/.bin:$root/node_modules/.bin:\$PATH"
export NODE_ENV="\${NODE_ENV:-production}"
export npm_config_update_notifier=false pnpm_config_verify_deps_before_run=false
PROFILE
  if [ -f "$root/.pnp.cjs" ]; then
    # Lets processes that are started without yarn resolve their packages too.
    cat >>.profile.d/nodejs.sh <<PROFILE
export YARN_ENABLE_GLOBAL_CACHE=false YARN_ENABLE_TELEMETRY=0
export NODE_OPTIONS="--require $root/.pnp.cjs$([ ! -f "$root/.pnp.loader.mjs" ] || echo " --experimental-loader $root/.pnp.loader.mjs") \${NODE_OPTIONS:-}"
PROFILE
  fi
  listen_on_all_addresses >>.profile.d/nodejs.sh
  if depends_on @sveltejs/kit; then
    # Derive the app's origin from the router's headers.
    echo 'export PROTOCOL_HEADER="${PROTOCOL_HEADER:-x-forwarded-proto}"' >>.profile.d/nodejs.sh
  fi
  if [ -n "${FLYNN_EXPORT:-}" ]; then
    echo "export PATH=\"$programs:$build/node_modules/.bin:\$PATH\" npm_config_nodedir=\"$npm_config_nodedir\"" >"$FLYNN_EXPORT"
  fi
}
