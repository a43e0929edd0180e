# shellcheck shell=bash
# Writes the environment of a Node.js app's jobs. Sourced by bin/compile.

write_profile() {
  local name value node_command='^$|(^|&& )([A-Z_]+=[^ ]* )*(node|npm|npx|yarn|pnpm|bun|bunx|pm2|pm2-runtime) [^&;]*$'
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
  while read -r name value; do
    echo "export $name=\"\${$name:-$value}\""
  done < <(server_variables) >>.profile.d/nodejs.sh
  # Node.js does not read the variable; an app that starts several processes does, with throng or pm2 for example.
  if [[ $(web_command .) =~ $node_command ]]; then write_concurrency_profile '${WEB_MEMORY:-512}'; fi
  if [ -n "${FLYNN_EXPORT:-}" ]; then
    echo "export PATH=\"$programs:$build/node_modules/.bin:\$PATH\" npm_config_nodedir=\"$npm_config_nodedir\"" >"$FLYNN_EXPORT"
  fi
}
