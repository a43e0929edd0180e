# shellcheck shell=bash
# Recognizes the scripts that start a framework's development server.

# Usage: runs_development_server SCRIPT [DEPTH]. Checks the commands that keep running, and the scripts that they call.
runs_development_server() {
  local text commands command words
  [ "${2:-0}" -lt 4 ] || return 1
  text=$(script "$1" | tr -d "\"'" | tr '\n' ' ')
  text=${text##*&&}
  IFS='&' read -ra commands <<<"${text##*;}"
  for command in "${commands[@]}"; do
    read -ra words <<<"$command"
    if is_development_server "${words[@]}"; then return 0; fi
    if [[ " $command" =~ \ (npm|pnpm|yarn|bun)(\ run)?\ ([A-Za-z0-9:_-]+) ]] &&
      runs_development_server "${BASH_REMATCH[3]}" $((${2:-0} + 1)); then return 0; fi
  done
  return 1
}

# Usage: is_development_server WORD…. The tool may follow a wrapper such as cross-env.
is_development_server() {
  local word
  while [ $# -gt 0 ]; do
    word=$1
    shift
    case $word in
      node | tsx | ts-node | nodemon | pm2 | pm2-runtime | npm | pnpm | yarn) return 1 ;;
      vite | parcel | rspack | rsbuild | farm | webpack-dev-server | web-dev-server | wds) [[ " $* " != *' build '* ]]; return ;;
      ng | nx | vue-cli-service | ember | hexo | webpack) [[ " $* " =~ \ (serve|server|s)\  ]]; return ;;
      nest | react-scripts | craco | react-app-rewired | docusaurus | expo) [[ " $* " = *' start '* ]]; return ;;
      eleventy | @11ty/eleventy | stencil) [[ " $* " = *' --serve'* ]]; return ;;
      -* | *[./=]* | run | bun | migrate) ;;
      *) [[ ${1:-} != @(dev|develop) ]] || return 0 ;;
    esac
  done
  return 1
}
