# shellcheck shell=bash
# Shared by the buildpacks: messages, the app's environment and the start of a build. This directory is not a buildpack.
packs=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
# shellcheck source=architecture.sh
. "$packs/lib/architecture.sh"
# shellcheck source=runtimes.sh
. "$packs/lib/runtimes.sh"
# shellcheck source=debian.sh
. "$packs/lib/debian.sh"
# shellcheck source=conda.sh
. "$packs/lib/conda.sh"
# shellcheck source=advice.sh
. "$packs/lib/advice.sh"
# shellcheck source=downloads.sh
. "$packs/lib/downloads.sh"
# shellcheck source=dependency-layers.sh
. "$packs/lib/dependency-layers.sh"
# shellcheck source=dependency-keys.sh
. "$packs/lib/dependency-keys.sh"
# shellcheck source=workspace.sh
. "$packs/lib/workspace.sh"
# shellcheck source=tool-versions.sh
. "$packs/lib/tool-versions.sh"
# shellcheck source=concurrency-profile.sh
. "$packs/lib/concurrency-profile.sh"
# shellcheck source=sqlite.sh
. "$packs/lib/sqlite.sh"

step() { printf -- '-----> %s\n' "$1"; }

warn() { printf ' !     %s\n' "$@" >&2; }

# Like warn, but only once in a build, whichever buildpacks or subshells call it.
warn_once() {
  local marker
  marker=${TMPDIR:-/tmp}/warned-$(short_hash <<<"$*")
  [ -e "$marker" ] || warn "$@"
  : >"$marker"
}

fail() {
  warn "$@"
  exit 1
}

# Usage: begin_build APP CACHE [ENV], with the arguments of bin/compile. Sets $top to the slug's root, and changes to
# $build, the app's directory. The two differ in a workspace.
begin_build() {
  top=$1 cache=$2 env_dir=${3:-}
  export TMPDIR=${TMPDIR:-/tmp}
  cd "$top" || exit
  export_env "$env_dir"
  restore_workspace
  create_volume_directories
  python3 -I "$packs/lib/windows.py" "$top"
  build=$(app_directory "$top")
  cd "$build" || exit
  warn_about_other_builders
  check_sqlite
}

warn_about_other_builders() {
  local file
  for file in railpack.json nixpacks.toml; do
    [ ! -f "$file" ] || warn_once "Ignoring $file: put start commands in a Procfile, and system packages in an Aptfile"
  done
}

# Code that runs in the build may expect the directories of the app's volumes. Not every path can be created.
create_volume_directories() {
  local path
  while IFS= read -r path; do mkdir -p -- "$path" 2>/dev/null || true; done <<<"${FLYNN_VOLUMES:-}"
}

# Runs one of the app's build hooks, if it exists.
run_hook() {
  [ -f "$1" ] || return 0
  step "Running $1"
  chmod +x "$1"
  "./$1" || fail "$1 exited with status $? (see above)"
}

# Usage: warn_ignored FILE ADVICE. Warns about a file that other platforms read.
warn_ignored() { [ ! -e "$1" ] || warn "Ignoring $1: $2"; }

# Exports the app's environment, except variables that would break the build.
export_env() {
  local file name
  [ -d "$1" ] || return 0
  for file in "$1"/*; do
    name=${file##*/}
    case $name in
      '*' | PATH | HOME | TMPDIR | IFS | PORT | CDPATH | ENV | BASH_ENV | BASH* | SHELLOPTS | UID | EUID | PPID) ;;
      GIT_* | LD_* | DYLD_* | FLYNN_RUNTIMES | FLYNN_DEFAULTS | NODE_EXTRA_CA_CERTS | SSL_CERT_FILE | JAVA_TOOL_OPTIONS) ;;
      *) export "$name=$(cat "$file")" ;;
    esac
  done
}

# Removes the deploy key from the ssh-agent. Call this after fetching dependencies, before install scripts and the app's
# own code run.
forget_key() { [ -z "${SSH_AUTH_SOCK:-}" ] || ssh-add -q -D 2>/dev/null || true; }

# Fails the build, with line and column, if a file is not a JSON object.
need_json_object() {
  local reason
  if ! reason=$(jq -es '(length == 1 and (.[0] | type) == "object") or error("the top level must be a single object")' "$1" 2>&1 >/dev/null); then
    fail "$1 is not a JSON object: $(sed -E 's/^(jq: )?(error \(at [^)]*\): |parse error: )//; q' <<<"$reason")"
  fi
}

has() { command -v "$1" >/dev/null; }

# The process type web of the Procfile, if there is one.
web_command() { sed -n 's/^[Ww]eb[[:space:]]*:[[:space:]]*//p' "$1/Procfile" 2>/dev/null | head -n 1 || true; }

# Whether the directory has a Procfile that replaces the default command: one with a process type other than release.
has_procfile() { grep -sE '^[[:space:]]*[A-Za-z0-9_-]+[[:space:]]*:' "$1/Procfile" | grep -vE '^[[:space:]]*release[[:space:]]*:' >/dev/null; }

# Usage: is_node_app DIRECTORY [MARKER]. Whether package.json describes the app rather than just its assets. MARKER is
# a file of another framework, which outweighs a start script. An explicitly selected buildpack never defers.
is_node_app() {
  [ "${FLYNN_SELECTED:-}" != true ] || return 1
  [ -f "$1/package.json" ] || return 1
  case $(web_command "$1") in
    node\ * | npm\ * | yarn\ * | pnpm\ * | npx\ * | bun\ * | bunx\ *) return 0 ;;
    ?*) return 1 ;;
  esac
  [ ! -f "$1/${2:-}" ] || return 1
  local watcher='^(npx )?(esbuild|vite|webpack|parcel|rollup|tailwindcss|postcss|sass|gulp|grunt|mix) .*watch'
  jq -e --arg watcher "$watcher" '(.scripts.start // "") | length > 0 and (test($watcher) | not)' "$1/package.json" >/dev/null 2>&1
}

# Builds the Node.js assets of an app in another language.
build_assets() {
  if [ -f package.json ] && jq -e '(.scripts.build // .scripts["heroku-postbuild"] // "") | length > 0' package.json >/dev/null 2>&1; then
    "$packs/10-nodejs/bin/compile" "$top" "$cache" "$env_dir"
    # shellcheck disable=SC1091
    [ ! -f .profile.d/nodejs.sh ] || . .profile.d/nodejs.sh
  fi
}

# Usage: print_release WEB_COMMAND [RELEASE_COMMAND]. Prints the output of bin/release. Call it in the app's directory.
print_release() {
  if [ -n "$1" ]; then
    if [ ! -f Procfile ]; then
      echo "No Procfile, so the web process runs: $1" >&2
    elif ! has_procfile .; then
      echo "The Procfile has no web process, so the default runs: $1" >&2
    fi
    printf -- '---\ndefault_process_types:\n  web: %s\n' "$(jq -n --arg command "$1" '$command')"
    [ -z "${2:-}" ] || printf '  release: %s\n' "$(jq -n --arg command "$2" '$command')"
  else
    printf -- '--- {}\n'
  fi
}

# Picks the web command among the binaries in /app/bin, which are listed in the file $2.
choose_program() {
  local all name program
  mapfile -t all <"$2"
  if [ "${#all[@]}" -eq 1 ]; then echo "bin/${all[0]}"; return; fi
  for name in web server app api; do
    for program in "${all[@]}"; do
      if [ "$program" = "$name" ]; then echo "bin/$program"; return; fi
    done
  done
  has_procfile "$1" ||
    echo "Found several binaries (${all[*]}): select the web process in a Procfile, for example 'web: bin/${all[0]}'" >&2
}
