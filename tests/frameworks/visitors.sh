# shellcheck shell=bash
# The slow and the returning visitor, which every entry gets. An entry may change these variables.

# The directory whose files the app serves, and the path at which they appear.
static_directory=public
static_path=/
home_path=/
# Where the app serves large.bin, if not with its other files.
download_path=
# Options of slow_visitors.py for an app that reads a form.
upload_options=()

# More than the socket buffers between the app and a visitor hold. Zeros take no space in Git or in a layer.
large_size=$((16 << 20))

# Django reads a form only if the request has a CSRF cookie.
use_django_login_form() {
  local token=0123456789abcdef0123456789abcdef
  upload_options=(--form /admin/login/ --cookie "csrftoken=$token" --fields "csrfmiddlewaretoken=$token&username=Ada")
}

# Commits a text file with new content of a constant size.
commit_changed_file() {
  openssl rand -hex 16 >"$static_directory/changed.txt"
  git add --force "$static_directory"
  git commit --quiet -m 'Change a file'
}

commit_visitor_files() {
  mkdir -p "$static_directory"
  truncate -s "$large_size" "$static_directory/large.bin"
  commit_changed_file
}

# Usage: run_slow_visitors [OPTION]
run_slow_visitors() {
  local output address=$router
  # Unlike curl, Python does not resolve the subdomains of localhost itself.
  [[ $address != *.localhost ]] || address=127.0.0.1
  output=$(python3 "$suite/slow_visitors.py" --router "$address" --domain "$domain" --home "$home_path" \
    --file "${download_path:-${static_path}large.bin}" --size "$large_size" "${upload_options[@]}" "$@" 2>&1) ||
    { echo "$output" && fail "${output##*$'\n'}"; }
  echo "$output"
}

response_header() { sed -n "s/^$1: *//Ip" "$headers" | tr -d '\r'; }

# Usage: expect_current_file [CONDITION]
expect_current_file() {
  request "${static_path}changed.txt" ${1:+--header "$1"}
  [ "$status" = 200 ] || fail "the changed file has status $status${1:+ with $1}"
  cmp "$body" "$static_directory/changed.txt" || fail "the changed file has other content${1:+ with $1}"
}

# A browser sends only the validators that it has received.
check_returning_visitor() {
  local etag date
  expect_current_file
  etag=$(response_header etag)
  date=$(response_header last-modified)
  echo "ETag: $etag, Last-Modified: $date"

  commit_changed_file
  push_commit

  expect_current_file
  [ -z "$etag" ] || expect_current_file "If-None-Match: $etag"
  [ -n "$date" ] || return 0
  expect_current_file "If-Modified-Since: $date"
  # Some servers ignore the condition, but browsers still derive the file's lifetime from its date.
  [ "$(response_header last-modified)" != "$date" ] || fail "the changed file is still dated $date"
}
