# shellcheck shell=bash
# What entries use to generate a project. The package managers pin versions, and write only the lock file if they can.

# Prints NAME@latest, or a Python requirement, with the version in versions.txt. Other arguments are printed unchanged.
pin() {
  local line
  while [ -z "$newest" ] && read -r line; do
    case $1 in
      "${line%@*}@latest") set -- "$line" ;;
      "${line%==*}" | "${line%==*}["*"]") [[ $line != *==* ]] || set -- "$1==${line#*==}" ;;
    esac
  done <"$suite/versions.txt"
  printf '%s\n' "$1"
}

run_pinned() {
  local argument arguments=()
  for argument in "${@:2}"; do arguments+=("$(pin "$argument")"); done
  command "$1" "${arguments[@]}"
}

# Usage: run_manager COMMAND LOCK_ONLY_OPTION ARGUMENT... An entry that runs its dependencies sets `install=yes`.
run_manager() {
  case $3 in
    add | install)
      if [ -n "${install:-}" ]; then run_pinned "$1" "${@:3}"; else run_pinned "$1" "${@:3}" "$2"; fi
      ;;
    *) command "$1" "${@:3}" ;;
  esac
}

npx() { run_pinned npx "$@"; }
npm() { run_manager npm --package-lock-only "$@"; }
pnpm() { run_manager pnpm --lockfile-only "$@"; }
bun() { run_manager bun --lockfile-only "$@"; }
yarn() { run_manager yarn --ignore-scripts "$@"; }
yarn4() { run_manager "$managers/yarn4/bin/yarn" --mode=update-lockfile "$@"; }
uv() { run_manager uv --no-sync "$@"; }
poetry() { run_manager poetry --lock "$@"; }
pip() { run_manager pip --no-compile "$@"; }
hugo() { LD_LIBRARY_PATH=$tools/runtimes/lib command hugo "$@"; }

new_directory() {
  mkdir my-app
  cd my-app || return
}

# Writes stdin to a file, and creates its directory.
write() { install -D -m 644 /dev/stdin "$1"; }

# Usage: edit FILE SED_SCRIPT. Fails if nothing changes, as when a generator's output is no longer what the entry expects.
edit() {
  local before
  before=$(<"$1")
  sed -i -E "$2" "$1"
  [ "$(<"$1")" != "$before" ] || fail "$2 does not change $1"
}

# Selects Yarn 4 as `yarn set version` does, which needs the internet.
use_yarn4() { npm pkg set "packageManager=yarn@$(yarn4 --version)"; }

new_virtualenv() {
  python3 -m venv .venv
  PATH=$PWD/.venv/bin:$PATH
}
