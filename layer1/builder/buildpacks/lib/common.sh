# shellcheck shell=bash
# What buildpacks share: messages, the app's environment, versions, runtimes. Sourced by bin/compile.
# The folder is no buildpack itself.
packs=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)

step() { printf -- '-----> %s\n' "$1"; }

fail() {
  printf ' !     %s\n' "$@" >&2
  exit 1
}

# Build scripts see the app's environment, but for what would break the build itself.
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

# Takes the operator's ssh key away from this build for good. To be called when the dependencies are fetched,
# before install scripts and the app's own code run.
forget_key() { [ -z "${SSH_AUTH_SOCK:-}" ] || ssh-add -q -D 2>/dev/null || true; }

# The runtime or tool NAME VERSION: its folder, in $place. Succeeds when it is there from the build before.
# The kind is `used` (the app runs on it) or `tools` (only builds need it).
runtime() {
  local kind=$1 name=$2 version=$3
  place=$FLYNN_RUNTIMES/$name/$version
  echo "$name $version" >>"$FLYNN_RUNTIMES/$kind"
  [ -d "$place" ]
}

# Moves a folder to where `runtime` said that it belongs: all of it or nothing.
put_runtime() {
  mkdir -p "$(dirname "$place")"
  # In its layer it belongs to root, and the next build has to read it.
  chmod -R a+rX "$1"
  mv -T "$1" "$place"
}

# Gets URL into FILE; names host and step when it does not answer.
download() {
  local url=$1 file=$2 status=0
  curl -fsSL --retry 2 --connect-timeout 15 --speed-limit 1000 --speed-time 30 -o "$file" "$url" || status=$?
  case $status in
    0) return 0 ;;
    22) return 22 ;;
    *) fail "cannot download from $(host_of "$url") (curl ended with status $status): $url" ;;
  esac
}

# Prints what `COMMAND…` answers to a question about versions, or what it answered in the day before this build.
# Usage: daily NAME QUESTION COMMAND…
daily() {
  local file=$cache/daily/$1 question=$2 answer
  shift 2
  if [ -n "$(find "$file" -mmin -1440 2>/dev/null)" ] && [ "$(head -n 1 "$file")" = "$question" ]; then
    tail -n +2 "$file"
    return
  fi
  answer=$("$@") || return
  [ -n "$answer" ] || return 0
  mkdir -p "$cache/daily"
  printf '%s\n' "$question" "$answer" | tee "$file" | tail -n +2
}

host_of() { sed -E 's,^[a-z]+://([^/]*@)?([^/:]+).*,\2,' <<<"$1"; }

# The newest of the versions on standard input that begins with $1, as 3.1 does for 3.1.9 and not for 3.10.
newest_of() {
  local line
  while read -r line; do
    case $line in "$1" | "$1".*) echo "$line" ;; esac
  done | sort -V | tail -n 1
}

# Unpacks Debian packages of a suite into a folder, without what they depend on. Needs no root.
debs_into() { fetch_debs download "$@"; }

# The same with what they depend on and the build image lacks.
debs_with_needs_into() { fetch_debs install "$@"; }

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
    # Lists of a mirror that is not often renewed are signed all the same.
    -o Acquire::Check-Valid-Until=false)
  "${apt[@]}" update || fail "cannot read the list of Debian's packages ($suite)"
  if [ "$how" = download ]; then
    (cd "$work/cache/archives" && "${apt[@]}" download "$@")
  else
    "${apt[@]}" install --yes --download-only "$@" >/dev/null
  fi || fail "cannot download from Debian: $*"
  mkdir -p "$into"
  for deb in "$work"/cache/archives/*.deb; do dpkg -x "$deb" "$into"; done
  rm -rf "$work"
}

# Ends the build with the line and column where a file is not the JSON it should be.
need_json_object() {
  local reason
  if ! reason=$(jq -es '(length == 1 and (.[0] | type) == "object") or error("the whole of it must stand in braces")' "$1" 2>&1 >/dev/null); then
    fail "$1 is not a JSON object: $(sed -E 's/^(jq: )?(error \(at [^)]*\): |parse error: )//; q' <<<"$reason")"
  fi
}

has() { command -v "$1" >/dev/null; }

# The process type web of the Procfile, if there is one.
web_command() { sed -n 's/^[Ww]eb:[[:space:]]*//p' "$1/Procfile" 2>/dev/null | head -n 1; }

# Whether package.json is the app, and not only its assets. A buildpack that the app names builds it in any case.
is_node_app() {
  [ "${FLYNN_SELECTED:-}" != true ] || return 1
  [ -f "$1/package.json" ] || return 1
  case $(web_command "$1") in
    node\ * | npm\ * | yarn\ * | pnpm\ * | npx\ *) return 0 ;;
    ?*) return 1 ;;
  esac
  jq -e '(.scripts.start // "") | length > 0' "$1/package.json" >/dev/null 2>&1
}

# Builds the assets of an app that has a package.json beside its own language.
build_assets() {
  if [ -f package.json ] && jq -e '(.scripts.build // .scripts["heroku-postbuild"] // "") | length > 0' package.json >/dev/null 2>&1; then
    "$packs/10-nodejs/bin/compile" "$build" "$cache" "${env_dir:-}"
    # shellcheck disable=SC1091
    [ ! -f .profile.d/nodejs.sh ] || . .profile.d/nodejs.sh
  fi
}

# What bin/release prints: how web is started where the Procfile does not say it.
print_release() {
  if [ -n "$1" ]; then
    printf -- '---\ndefault_process_types:\n  web: %s\n' "$(jq -n --arg command "$1" '$command')"
  else
    printf -- '--- {}\n'
  fi
}

# The command of web among the programs that a build put into /app/bin and listed in a file.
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
    echo "There are several programs (${all[*]}): say in a Procfile which one is web, as in 'web: bin/${all[0]}'" >&2
}
