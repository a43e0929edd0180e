# shellcheck shell=bash
# Dependency layers and the download cache. The builder provides both on request (src/requests.rs).

# The directory for package managers' caches. It is empty until fetch_downloads is called, and saved only after that.
# shellcheck disable=SC2034
downloads=${FLYNN_DOWNLOADS:-${TMPDIR:-/tmp}/downloads}

# Usage: request WORD…. Prints the builder's response, or nothing if the buildpack runs without a builder.
request() {
  local response
  [ -n "${FLYNN_REQUESTS:-}" ] || return 0
  echo "$*" >"$FLYNN_REQUESTS/request"
  read -r response <"$FLYNN_REQUESTS/response"
  echo "$response"
}

# Fills $downloads with the previous build's downloads. Call this before anything is written there.
fetch_downloads() {
  request downloads >/dev/null
  mkdir -p "$downloads"
}

# Usage: discard_stale_downloads TEXT NAME…. Empties these caches in $downloads if TEXT or a local archive has changed.
# Package managers look up cached packages by name, path or locked hash, and miss a file that was replaced.
discard_stale_downloads() {
  local name current
  current=$({ echo "$1"; local_archives; } | short_hash)
  for name in "${@:2}"; do
    [ "$(cat "$downloads/$name.inputs" 2>/dev/null)" = "$current" ] || discard "$downloads/$name"
    echo "$current" >"$downloads/$name.inputs"
  done
}

# Usage: install_layer NAME KEY COMMAND…
# Everything that COMMAND adds to the app's directory becomes a layer. If the app's previous build had the same KEY,
# its layer is restored and COMMAND does not run, so COMMAND must not set variables or write other files that later steps need.
# KEY is a hash of all files and decisions that the result depends on, or empty if the result must not be reused. The
# builder adds the app, its variables, the operator's settings, the build image and the runtimes that are listed so far.
install_layer() {
  local response
  response=$(request restore "$1" "${2:--}")
  [ "$response" != restored ] || return 0
  fetch_downloads
  "${@:3}"
  request save "$1" >/dev/null
}

# Usage: forbid_reuse [REASON]. For a COMMAND that finds out that its result must not be reused.
forbid_reuse() {
  [ -z "${1:-}" ] || echo "The next build installs again, because $1"
  request forbid >/dev/null
}

# Usage: layer_key TEXT FILE…. Hashes a text, and the names, modes and contents of those files that exist.
layer_key() {
  local file files=()
  for file in "${@:2}"; do [ ! -f "$file" ] || files+=("$file"); done
  {
    echo "${PWD#"${top:-}"} $1"
    [ "${#files[@]}" -eq 0 ] || { stat -Lc %a -- "${files[@]}" && sha256sum -- "${files[@]}"; }
  } | sha256sum | cut -d' ' -f1
}

# Usage: discard PATH…. Removes files from the app. In a restored layer, this is much faster than deleting them.
discard() {
  local path
  for path; do
    if [ -e "$path" ] || [ -L "$path" ]; then mv -- "$path" "$(mktemp -d -t discarded.XXXXXX)"; fi
  done
}
