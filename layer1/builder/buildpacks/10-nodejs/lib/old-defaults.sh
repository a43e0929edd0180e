# shellcheck shell=bash
# The start command of an app that version 0.5.0 or an earlier one has built. Sourced in the app's directory.

# Prints nothing where these rules give no command that works.
old_start_command() {
  local command
  if has_script start && ! is_start_tool_pruned; then
    is_start_script_broken || echo "$(script_runner) start"
    return
  fi
  command=$(built_server)
  case $command in
    'node next-server.js') command='next start' ;;
    *.output/server/index.mjs) depends_on nuxt || command= ;;
    */server/server.mjs | */server/index.mjs | srvx*) command= ;;
  esac
  [ -n "$command" ] || command=$(built_site)
  [ -n "$command" ] || command=$(declared_server)
  echo "$command"
}

# These rules replace such a start script only if its tool was pruned, so that must still happen.
starts_with_tool() {
  [[ "$(script start) " =~ ^(ng|nest|vite|react-scripts|vue-cli-service|parcel|webpack|webpack-dev-server)\  ]]
}

is_start_tool_pruned() { starts_with_tool && [ ! -e "node_modules/.bin/${BASH_REMATCH[1]}" ] && [ ! -f .pnp.cjs ]; }
