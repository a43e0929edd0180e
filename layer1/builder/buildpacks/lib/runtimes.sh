# shellcheck shell=bash
# Installs runtimes and tools into $FLYNN_RUNTIMES/NAME/VERSION-SOURCE, from the first source that has them.
#
# A source named PREFIX_SOURCE is a pair of functions. Both run in a subshell, and fail if the source is unavailable.
#   PREFIX_SOURCE_find REQUEST                    prints "VERSION [DETAIL…]" for the best match, or nothing
#   PREFIX_SOURCE_install DIR VERSION [DETAIL…]   fills DIR, which then moves to $place

# The exit status with which a source fails the build instead of deferring to the next, as after a checksum mismatch.
fatal=65

host_of() { sed -E 's,^[a-z]+://([^/]*@)?([^/:]+).*,\2,' <<<"$1"; }

short_hash() { sha256sum | cut -c 1-10; }

# Prints the newest version on stdin with the prefix $1. The prefix 3.1 matches 3.1.9 but not 3.10, and "" matches all.
newest_of() {
  local line
  while read -r line; do
    if [[ -z $1 || $line = "$1" || $line = "$1".* ]]; then echo "$line"; fi
  done | sort -V | tail -n 1
}

# Usage: download URL FILE [CURL_OPTION…]
download() {
  curl -fsSL --retry 2 --connect-timeout 15 --speed-limit 1000 --speed-time 30 "${@:3}" -o "$2" "$1"
}

# Usage: download_index URL [CONNECT_TIMEOUT]. Prints a maker's list of releases. By default it gives up quickly, because
# another source is tried next. Returns 4 if the server has no such file.
download_index() {
  local file code
  file=$(mktemp)
  code=$(curl -sSL --compressed --connect-timeout "${2:-5}" --max-time 60 --speed-limit 10 --speed-time $((${2:-5} * 2)) \
    -w '%{http_code}' -o "$file" "$1") || return
  case $code in
    200) cat "$file" ;;
    *) echo "$(host_of "$1") responded with status $code" >&2; return $((code == 404 ? 4 : 1)) ;;
  esac
  rm -f "$file"
}

# Like download_index, for a file that exists only if the requested version does.
download_release() { download_index "$@" || [ $? -eq 4 ]; }

# Usage: download_verified URL FILE CHECKSUM, where CHECKSUM is a SHA-1, SHA-256 or SHA-512 in hexadecimal.
download_verified() {
  local actual expected=${3,,} tool=sha256sum
  download "$1" "$2" || return
  case ${#expected} in 40) tool=sha1sum ;; 128) tool=sha512sum ;; esac
  actual=$("$tool" <"$2")
  [ "${actual%% *}" = "$expected" ] ||
    checksum_mismatch "${1##*/} from $(host_of "$1"): expected ${expected:-a published checksum}, got ${actual%% *}"
}

checksum_mismatch() {
  echo "checksum mismatch for $1. Push again; if this persists, ask the operator to check the proxy or mirror." >&2
  exit "$fatal"
}

# Usage: unpack_verified URL CHECKSUM DIR. Unpacks a tar archive without its top directory.
unpack_verified() {
  local file
  file=$(mktemp)
  download_verified "$1" "$file" "$2"
  mkdir -p "$3"
  tar -xf "$file" -C "$3" --strip-components=1 --no-same-owner
  rm -f "$file"
}

# Usage: provide [OPTION VALUE]… KIND NAME TITLE REQUEST SOURCE:LABEL…
# Sets $place to the directory of a runtime that matches REQUEST, and $version to its version. KIND is `used` (the app
# runs on it) or `tools` (only builds need it). Sources are queried once a day; if none is available, a cached runtime
# is used. Never call this in a condition, where bash would ignore the errors of the sources.
#   --or REQUEST       what to use if no source has the first request
#   --match FUNCTION   prints the best of the versions on stdin for a request; by default newest_of
#   --key TEXT         anything else that the choice depends on
#   --hint TEXT        the next step if there is no such version
provide() {
  local alternative='' match=newest_of key='' hint=''
  while [[ $1 = --* ]]; do
    case $1 in --or) alternative=$2 ;; --match) match=$2 ;; --key) key=$2 ;; --hint) hint=$2 ;; esac
    shift 2
  done
  local kind=$1 name=$2 title=$3 request=$4 sources=("${@:5}") record chosen='' unavailable=() is_new=false is_checked=true
  record=$cache/runtimes/$name-$(short_hash <<<"$request|$alternative|$key")
  mkdir -p "$cache/runtimes" "$FLYNN_RUNTIMES/$name"
  find "$cache/runtimes" -type f -mmin +1440 -delete
  # The platform's choices for the shared runtimes that it has mounted, as lines of "RECORD DIRECTORY".
  [ -s "$record" ] || awk -v record="${record##*/}" '$1 == record { print $2 }' <<<"${FLYNN_SHARED_RUNTIMES:-}" >"$record"
  if [ -s "$record" ] && [ -d "$FLYNN_RUNTIMES/$name/$(cat "$record")" ]; then
    chosen=$(cat "$record")
  else
    choose_runtime "$request"
    [ -n "$chosen" ] || [ "${alternative:-$request}" = "$request" ] || choose_runtime "$alternative"
    if [ -z "$chosen" ] && [ "${#unavailable[@]}" -gt 0 ]; then
      fail "cannot install $title${request:+ $request}$(for_architecture): no reachable source has it (see above)" \
        "Push again later, or ask the operator to configure a mirror (docs/operating/mirrors.md)." ${hint:+"To use another version, $hint."}
    fi
    [ -n "$chosen" ] || fail "$title $request not found$(for_architecture)${hint:+: $hint}"
    if $is_checked; then echo "$chosen" >"$record"; fi
  fi
  place=$FLYNN_RUNTIMES/$name/$chosen version=${chosen%%[-+]*}
  $is_new || echo "Using cached $title $version"
  if [ "${alternative:-$request}" != "$request" ] && [ -z "$("$match" "$request" <<<"$version")" ]; then
    warn "$title $request is not available$(for_architecture): using $version instead"
  fi
  grep -qsxF "$name $chosen" "$FLYNN_RUNTIMES/$kind" || echo "$name $chosen" >>"$FLYNN_RUNTIMES/$kind"
}

# The part of `provide` that tries each source for one request. Sets $chosen.
choose_runtime() {
  local source label cached found directory staging log status
  cached=$(cached_runtime "$1")
  log=$(mktemp)
  for source in "${sources[@]}"; do
    label=${source#*:} source=${source%%:*}
    [[ " ${unavailable[*]} " != *" $source "* ]] || continue
    attempt "$log.found" "${source}_find" "$1"
    read -ra found <"$log.found" || true
    [ "$status" -eq 0 ] || continue
    if [ "${#found[@]}" -eq 0 ]; then
      [ "$source:$label" != "${sources[0]}" ] || [ "${#sources[@]}" -eq 1 ] || echo "$label has no $title $1$(for_architecture)"
      continue
    fi
    directory=$(printf '%s' "${found[0]}" | tr -c 'A-Za-z0-9._+-' _)-${source##*_}
    # An outage of the maker must not replace its build by an older one.
    if [ "$source:$label" != "${sources[0]}" ] && [[ $cached = [0-9]* && $cached != *-"${source##*_}" ]] &&
      printf '%s\n' "${directory%%[-+]*}" "${cached%%[-+]*}" | sort -V -C; then
      chosen=$cached
      return
    fi
    # Without Debian's security archive, the release that was found may be older than the cached one.
    if [[ $cached = *-"${source##*_}" ]] && compgen -G "$TMPDIR/apt-*/incomplete" >/dev/null; then break; fi
    place=$FLYNN_RUNTIMES/$name/$directory
    if [ ! -d "$place" ]; then
      echo "Downloading $title ${directory%%[-+]*} from $label"
      staging=$(mktemp -d)
      attempt '' "${source}_install" "$staging/new" "${found[@]}"
      if [ "$status" -eq 0 ]; then
        # In its layer it belongs to root, and the next build must be able to read it.
        chmod -R u+w,a+rX "$staging/new"
        mv -T "$staging/new" "$place"
        is_new=true
      fi
      rm -rf "$staging"
      [ "$status" -eq 0 ] || continue
    fi
    chosen=$directory
    return
  done
  if [ -n "$cached" ]; then
    warn "Cannot check for a newer release of $title"
    chosen=$cached is_checked=false
  fi
}

# Usage: attempt OUTPUT_FILE FUNCTION ARGUMENT…. Runs a function of $source until its first error, sets $status, and
# reports a failure.
attempt() {
  set +e
  (
    trap - EXIT
    set -e
    [ -z "$1" ] || exec >"$1"
    "${@:2}"
  ) 2>"$log"
  status=$?
  set -e
  [ "$status" -ne 0 ] || return 0
  [ "$status" -ne "$fatal" ] || fail "cannot install $title: $(tail -n 1 "$log")"
  unavailable+=("$source")
  echo "Cannot get $title from $label:"
  # URLs of mirrors may contain credentials.
  awk 'NF && !seen[$0]++' "$log" | tail -n 12 | sed -E 's,://[^/ ]*@,://,g; s/^/  /'
}

# The directory name of the best installed runtime for a request.
cached_runtime() {
  local all best
  all=$(find "$FLYNN_RUNTIMES/$name/" -mindepth 1 -maxdepth 1 -type d -printf '%f\n' | sort -V)
  [ -n "$all" ] || return 0
  best=$(cut -d- -f1 <<<"$all" | cut -d+ -f1 | "$match" "$1")
  awk -F '[-+]' -v best="$best" '$1 == best "" { last = $0 } END { print last }' <<<"$all"
}
