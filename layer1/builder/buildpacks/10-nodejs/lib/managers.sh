# shellcheck shell=bash
# Selects and installs the package manager: npm, Yarn, pnpm or Bun. Their makers publish them in the npm registry.
# Sourced by bin/compile.

prepare_cache() {
  export npm_config_cache=$TMPDIR/npm npm_config_update_notifier=false npm_config_fund=false npm_config_audit=false
  # Give up on an unavailable registry after half a minute instead of several.
  export npm_config_fetch_retries=2 npm_config_fetch_retry_mintimeout=1000 npm_config_fetch_retry_maxtimeout=10000
  # Earlier versions kept the downloads here.
  discard "$cache"/{npm,yarn,pnpm,bun}
}

# Usage: npm_view PACKAGE RANGE FIELD…. Prints the fields of the matching versions as JSON, or nothing.
npm_view() {
  local output name=$1 range=$2 outside=$TMPDIR/npm-view
  shift 2
  # npm would interpret these as repository URLs.
  [[ $range != *[/:@]* ]] || return 0
  # In the project, npm would enforce its devEngines. Only the project's registry settings apply here.
  mkdir -p "$outside"
  [ ! -f .npmrc ] || cp -f .npmrc "$outside/"
  output=$(npm view --prefix "$outside" --json "$name@$range" "$@" 2>"$outside/errors") ||
    case $(jq -r '.error.code // empty' <<<"$output" 2>/dev/null) in
      E404 | ETARGET | EINVALIDTAGNAME) return 0 ;;
      *) jq -er '.error.summary // empty' <<<"$output" >&2 2>/dev/null || cat "$outside/errors" >&2; return 1 ;;
    esac
  printf '%s' "$output"
}

# Usage: npm_unpack DIR PACKAGE…. Runtimes are kept as layers, so this bypasses the build cache.
npm_unpack() { npm install --prefix "$1" --cache "$1/cache" --no-save --ignore-scripts --loglevel=error "${@:2}" >/dev/null; }

# Selects the package manager by lock file. Several lock files are rejected, because they drift apart.
choose_manager() {
  local locks=() requested
  if [ -f package-lock.json ] || [ -f npm-shrinkwrap.json ]; then locks+=(npm); fi
  [ -f yarn.lock ] && locks+=(yarn)
  [ -f pnpm-lock.yaml ] && locks+=(pnpm)
  if [ "${#locks[@]}" -gt 1 ]; then
    fail "found lock files of several package managers (${locks[*]}):" \
      'keep the one you use, remove the others from the repository, and push again'
  fi
  requested=$(package .packageManager)
  [ -n "$requested" ] || requested=$(dev_engines packageManager | sed -n '1s/ /@/p')
  [ -n "$requested" ] || requested=$(package '.engines // {} | [("npm", "pnpm", "yarn", "bun") as $name | select(has($name)) | $name][0]')
  if [ -f bun.lock ] || [ -f bun.lockb ]; then
    if [ "${#locks[@]}" -eq 0 ] || [[ $requested = bun@* ]]; then
      locks=(bun)
    else
      warn "Ignoring Bun's lock file, because there is one of ${locks[0]}: remove the one that you do not use"
    fi
  fi
  if [ "${#locks[@]}" -eq 0 ] && [ -f pnpm-workspace.yaml ]; then requested=${requested:-pnpm}; fi
  requested=${requested%%@*}
  if [ -n "$requested" ] && [ "${locks[0]:-$requested}" != "$requested" ] && [ -n "$(package .packageManager)" ]; then
    warn "Ignoring packageManager in package.json, because the lock file belongs to ${locks[0]}"
  fi
  case ${locks[0]:-$requested} in
    yarn | pnpm | bun) echo "${locks[0]:-$requested}" ;;
    *) echo npm ;;
  esac
}

# The requested version or range: packageManager (pnpm@9.1.0+sha512.…), engines, a version for developers' machines, or
# the version that wrote the lock file.
requested_manager() {
  local requested
  requested=$(exact_manager "$1")
  [ -n "$requested" ] || [ "$1" != pnpm ] || requested=$(locked_pnpm)
  [ -n "$requested" ] || requested=$(package ".engines.$1")
  [ -n "$requested" ] || requested=$(dev_engines packageManager | sed -n "s/^$1 \([^+]*\).*/\1/p" | head -n 1)
  [ -n "$requested" ] || requested=$(volta_version "$1")
  [ -n "$requested" ] || [ -f ".$1-version" ] || requested=$(tool_version "$1")
  [ -n "$requested" ] || requested=$("$1_of_lock")
  echo "$requested"
}

# pnpm locks the version that devEngines selects, and would download it in every job.
locked_pnpm() {
  [ -f pnpm-lock.yaml ] && [ -n "$(dev_engines packageManager)" ] || return 0
  sed -nE '/^ +packageManagerDependencies:/,/^[^ ]/{/^ +pnpm:/,/version:/s/^ +version: *([0-9][0-9A-Za-z.-]*).*/\1/p}' pnpm-lock.yaml
}

exact_manager() { package .packageManager | sed -n "s/^$1@\([0-9][0-9A-Za-z.-]*\).*/\1/p"; }

npm_of_lock() { :; }

bun_of_lock() { sed -nE '1s/^v?([0-9][0-9.]*).*/\1/p' .bun-version 2>/dev/null | grep . || echo 1; }

pnpm_of_lock() {
  case $(sed -nE "s/^lockfileVersion: *'?([0-9.]+)'?.*/\1/p" pnpm-lock.yaml 2>/dev/null | head -n 1) in
    5.[0-3]) echo 6 ;;
    5.*) echo 7 ;;
    6.*) echo 8 ;;
    *) current_pnpm ;;
  esac
}

# Versions 9 to 12 write the same lock file, but read their settings from different places.
current_pnpm() {
  if [ -n "$(package .pnpm)" ] || grep -qsE '^(only|never|ignored)BuiltDependencies' pnpm-workspace.yaml ||
    grep -qsE '^[a-z-]*(hoist|linker|peer|workspace|shamefully|symlink)[a-z-]*(\[\])? *=' .npmrc; then
    echo 10
  else
    echo '>=10 <13'
  fi
}

yarn_of_lock() {
  if ! has_new_yarn_lock; then
    echo 1
    return
  fi
  case $(sed -nE '/^__metadata:/,/^$/s/^ +version: *([0-9]+).*/\1/p' yarn.lock | head -n 1) in
    [1-5]) echo 2 ;;
    [67]) echo 3 ;;
    8) echo '>=4 <4.14' ;;
    *) echo '>=4' ;;
  esac
}

has_new_yarn_lock() { [ -f yarn.lock ] && ! grep -q '^# yarn lockfile v1' yarn.lock; }

# Yarn from 2 on is published under another name.
package_of() {
  case $1:$(exact_manager "$1") in
    yarn:[2-9]*) echo @yarnpkg/cli-dist ;;
    yarn:) if has_new_yarn_lock; then echo @yarnpkg/cli-dist; else echo yarn; fi ;;
    bun:*) echo "@oven/bun-${arch_name[bun]}" ;;
    *) echo "$1" ;;
  esac
}

# Installs a package manager as a runtime, because `web: yarn start` needs it too. Corepack would download it at run
# time.
install_manager() {
  local requested
  requested=$(requested_manager "$1")
  # Node.js includes an npm, which is replaced only if it does not match.
  if [ "$1" = npm ]; then
    [ -n "$requested" ] || return 0
    [ -z "$(jq -r .version "$npm_config_nodedir/lib/node_modules/npm/package.json" | semver_match "$requested")" ] || return 0
  fi
  install_from_npm "$1" "$(package_of "$1")" "$requested" \
    "set engines or packageManager in package.json to a version that supports Node.js $node_version"
}

# Usage: install_from_npm NAME PACKAGE RANGE HINT. Installs a package's commands as a runtime.
install_from_npm() {
  local manager_package=$2
  provide --match semver_match --key "$manager_package $node_version" --hint "$4" used "$1" "$1" "$3" 'manager_npm:the npm registry'
  use "$place/bin"
}

manager_npm_find() { npm_view "$manager_package" "$1" version engines | "$here/lib/newest.cjs" "$node_version"; }

manager_npm_install() {
  local file
  npm_unpack "$1.packages" "$manager_package@$2"
  mkdir -p "$1/bin"
  mv "$1.packages/node_modules" "$1/lib"
  if [[ $manager_package = @oven/* ]]; then
    mv "$1/lib/$manager_package/bin/bun" "$1/bin/"
    ln -s bun "$1/bin/bunx"
    return
  fi
  # From version 12 on, pnpm's install script replaces a wrapper by the native program.
  file=$1/lib/@pnpm/exe.${arch_name[node]}/pnpm
  if [ -f "$file" ]; then mv "$file" "$1/lib/pnpm/pnpm" && rm -r "$1/lib/@pnpm"; fi
  for file in "$1"/lib/.bin/*; do ln -s "../lib/.bin/${file##*/}" "$1/bin/${file##*/}"; done
}

# Also installs the other package managers that the Procfile or a script calls.
install_mentioned_managers() {
  local name commands
  commands=$(cat "$build/Procfile" 2>/dev/null || true; jq -r '.scripts[]?' package.json "$build/package.json")
  for name in yarn pnpm bun; do
    if [ "$name" != "$1" ] && grep -qE "(^|[^[:alnum:]_./-])${name}x?([^[:alnum:]_./-]|\$)" <<<"$commands"; then install_manager "$name"; fi
  done
}
