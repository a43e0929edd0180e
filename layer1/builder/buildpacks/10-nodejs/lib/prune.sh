# shellcheck shell=bash
# Removes the packages that a Node.js app does not need at run time.

prune() {
  local reason used
  reason=$(why_not_prune "$1")
  if [ -n "$reason" ]; then
    echo "Skipped: $reason"
    return
  fi
  mapfile -t used < <(cd "$build" && used_development_packages)
  if [ -f .pnp.cjs ] && [ "${#used[@]}" -gt 0 ]; then
    echo "Skipped: the app's commands use ${used[*]}"
  elif [ -f .pnp.cjs ]; then
    prune_plug_and_play
  elif [ -d node_modules ]; then
    "$here/lib/prune.cjs" . "$build" "${used[@]}"
  fi
  touch "$TMPDIR/node-pruned"
}

# Prints the development dependencies that the app's processes and its release command use.
used_development_packages() {
  local start=()
  if ! has_procfile .; then
    # bin/release reports a missing command.
    start=("$(start_command 2>/dev/null)") || true
  fi
  /usr/bin/python3 -I "$here/lib/commands.py" "$root" "${start[@]}"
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
  if [[ ${yarn_version:-} = [23].* ]]; then
    echo 'Skipped: pruning requires Yarn 4 or later'
    return
  fi
  yarn workspaces focus --all --production
  for archive in .yarn/cache/*.zip; do
    grep -qF "${archive##*/}" .pnp.cjs || rm -f "$archive"
  done
}

# Usage: remove_unused_modules WEB_COMMAND. Removes node_modules if the web process has a copy of all that it loads, and
# nothing suggests that another command needs the packages. Called by bin/release, which only the app's own buildpack runs.
remove_unused_modules() {
  local command=$1 output link
  [ -f "${TMPDIR:-/tmp}/node-pruned" ] && [ -d node_modules ] || return 0
  if [[ $command = *' start' && $command != 'next start' ]] && ! has_script prestart; then command=$(script start); fi
  case $command in
    *[\;\&\|\\]*) return 0 ;;
    'node next-server.js') output=.next/standalone ;;
    'node .output/server/index.mjs' | 'bun .output/server/index.mjs') output=.output ;;
    '/runner/static '*) read -r _ output _ <<<"$command" ;;
    *) return 0 ;;
  esac
  # Migration tools are often started with `flynn run`.
  ! grep -qiE 'migrat|seed|"db[:-]|prisma|drizzle|knex|sequelize|typeorm|mikro-orm|"payload"' package.json || return 0
  [ ! -f Procfile ] && [ ! -f app.json ] && [ ! -f static.json ] && [ ! -f Staticfile ] || return 0
  while IFS= read -rd '' link; do
    link=$(realpath -m "$link")
    [[ $link != */node_modules/* || $link = "$(realpath "$output")"/* ]] || return 0
  done < <(find "$output" -type l -print0)
  if [ "$output" = .next/standalone ]; then
    [ "$(next_standalone)" = "$output" ] || return 0
    /usr/bin/python3 -I "$here/lib/replace_tree.py" "$output/node_modules" node_modules
    rm -rf "$output"
  else
    discard node_modules
  fi
  echo "Leaving out the packages that the web process does not load. To keep them for 'flynn run', add a Procfile." >&2
}
