# shellcheck shell=bash
# Shared by the buildpacks: messages, the app's environment, versions and runtimes. Sourced by bin/compile. This
# directory is not a buildpack.
packs=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

step() { printf -- '-----> %s\n' "$1"; }

fail() {
  printf ' !     %s\n' "$@" >&2
  exit 1
}

# Exports the app's environment, except variables that would break the build.
export_env() {
  local file name
  [ -d "$1" ] || return 0
  for file in "$1"/*; do
    name=${file##*/}
    case $name in
      '*' | PATH | HOME | TMPDIR | IFS | PORT | CDPATH | ENV | BASH_ENV | BASH* | SHELLOPTS | UID | EUID | PPID) ;;
      GIT_* | LD_* | DYLD_* | FLYNN_RUNTIMES | NODE_EXTRA_CA_CERTS | SSL_CERT_FILE | JAVA_TOOL_OPTIONS) ;;
      *) export "$name=$(cat "$file")" ;;
    esac
  done
}

# Removes the deploy key from the ssh-agent. Call this after fetching dependencies, before install scripts and the app's
# own code run.
forget_key() { [ -z "${SSH_AUTH_SOCK:-}" ] || ssh-add -q -D 2>/dev/null || true; }

# Usage: runtime KIND NAME VERSION. Registers a runtime and sets $place to its directory. Succeeds if it is already
# installed. KIND is `used` (the app runs on it) or `tools` (only builds need it).
runtime() {
  local kind=$1 name=$2 version=$3
  place=$FLYNN_RUNTIMES/$name/$version
  echo "$name $version" >>"$FLYNN_RUNTIMES/$kind"
  [ -d "$place" ]
}

# Atomically moves a directory to $place.
put_runtime() {
  mkdir -p "$(dirname "$place")"
  # In its layer it belongs to root, and the next build must be able to read it.
  chmod -R a+rX "$1"
  mv -T "$1" "$place"
}

# Downloads URL to FILE. Returns 22 for an HTTP error, and fails the build on any other.
download() {
  local url=$1 file=$2 status=0
  curl -fsSL --retry 2 --connect-timeout 15 --speed-limit 1000 --speed-time 30 -o "$file" "$url" || status=$?
  case $status in
    0) return 0 ;;
    22) return 22 ;;
    *) fail "cannot download from $(host_of "$url") (curl exited with status $status): $url" ;;
  esac
}

# Usage: daily NAME KEY COMMAND…
# Prints the output of a version query, cached for one day under KEY.
daily() {
  local file=$cache/daily/$1 key=$2 output
  shift 2
  if [ -n "$(find "$file" -mmin -1440 2>/dev/null)" ] && [ "$(head -n 1 "$file")" = "$key" ]; then
    tail -n +2 "$file"
    return
  fi
  output=$("$@") || return
  [ -n "$output" ] || return 0
  mkdir -p "$cache/daily"
  printf '%s\n' "$key" "$output" | tee "$file" | tail -n +2
}

host_of() { sed -E 's,^[a-z]+://([^/]*@)?([^/:]+).*,\2,' <<<"$1"; }

# Prints the newest version on stdin with the prefix $1. The prefix 3.1 matches 3.1.9 but not 3.10.
newest_of() {
  local line
  while read -r line; do
    case $line in "$1" | "$1".*) echo "$line" ;; esac
  done | sort -V | tail -n 1
}

# Unpacks Debian packages of a suite into a directory, without dependencies. Does not need root.
debs_into() { fetch_debs download "$@"; }

# Like `debs_into`, with the dependencies that the build image lacks.
debs_with_dependencies_into() { fetch_debs install "$@"; }

fetch_debs() {
  local how=$1 into=$2 suite=$3 mirror apt work deb
  shift 3
  mirror=$({ cat /etc/apt/sources.list /etc/apt/sources.list.d/* 2>/dev/null || true; } |
    grep -oE 'https?://[^ ]+/debian/?( |$)' | head -n 1 | tr -d ' ' || true)
  work=$(mktemp -d)
  mkdir -p "$work"/{state/lists/partial,cache/archives/partial}
  : >"$work/state/extended_states"
  echo "deb ${mirror:-http://deb.debian.org/debian} $suite main" >"$work/sources.list"
  apt=(apt-get -q=2 -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null
    -o "Dir::State=$work/state" -o Dir::State::status=/var/lib/dpkg/status -o "Dir::Cache=$work/cache"
    -o APT::Sandbox::User= -o Debug::NoLocking=1 -o APT::Install-Recommends=0
    -o Acquire::Languages=none -o Acquire::Retries=2 -o Acquire::http::Timeout=20
    # Accept the expired but signed lists of a mirror that is rarely updated.
    -o Acquire::Check-Valid-Until=false)
  "${apt[@]}" update || fail "cannot fetch the Debian package list ($suite)"
  if [ "$how" = download ]; then
    (cd "$work/cache/archives" && "${apt[@]}" download "$@")
  else
    "${apt[@]}" install --yes --download-only "$@" >/dev/null
  fi || fail "cannot download from Debian: $*"
  mkdir -p "$into"
  for deb in "$work"/cache/archives/*.deb; do dpkg -x "$deb" "$into"; done
  rm -rf "$work"
}

# Fails the build, with line and column, if a file is not a JSON object.
need_json_object() {
  local reason
  if ! reason=$(jq -es '(length == 1 and (.[0] | type) == "object") or error("the top level must be a single object")' "$1" 2>&1 >/dev/null); then
    fail "$1 is not a JSON object: $(sed -E 's/^(jq: )?(error \(at [^)]*\): |parse error: )//; q' <<<"$reason")"
  fi
}

has() { command -v "$1" >/dev/null; }

# The process type web of the Procfile, if there is one.
web_command() { sed -n 's/^[Ww]eb:[[:space:]]*//p' "$1/Procfile" 2>/dev/null | head -n 1; }

# Whether package.json describes the app rather than just its assets. An explicitly selected buildpack never defers.
is_node_app() {
  [ "${FLYNN_SELECTED:-}" != true ] || return 1
  [ -f "$1/package.json" ] || return 1
  case $(web_command "$1") in
    node\ * | npm\ * | yarn\ * | pnpm\ * | npx\ *) return 0 ;;
    ?*) return 1 ;;
  esac
  jq -e '(.scripts.start // "") | length > 0' "$1/package.json" >/dev/null 2>&1
}

# Builds the Node.js assets of an app in another language.
build_assets() {
  if [ -f package.json ] && jq -e '(.scripts.build // .scripts["heroku-postbuild"] // "") | length > 0' package.json >/dev/null 2>&1; then
    "$packs/10-nodejs/bin/compile" "$build" "$cache" "${env_dir:-}"
    # shellcheck disable=SC1091
    [ ! -f .profile.d/nodejs.sh ] || . .profile.d/nodejs.sh
  fi
}

# Prints the output of bin/release for a default web command.
print_release() {
  if [ -n "$1" ]; then
    printf -- '---\ndefault_process_types:\n  web: %s\n' "$(jq -n --arg command "$1" '$command')"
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
  [ -f "$1/Procfile" ] ||
    echo "Found several binaries (${all[*]}): select the web process in a Procfile, for example 'web: bin/${all[0]}'" >&2
}
