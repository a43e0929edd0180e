# shellcheck shell=bash
# What entries use to check a deployed app. Requests use HTTPS and the entry's own domain.

body=$scratch/body
headers=$scratch/headers

# The app's default domain points to the router.
find_router() {
  router=$(flynn route list --json | jq -er --arg own "$domain" 'first(.[].domain | select(. != $own))')
}

# Usage: request PATH [CURL_OPTION...]. Sets `status` and `content_type`, and writes the files `body` and `headers`.
request() {
  local result
  # The certificate is self-signed, and a reused app has that of an earlier run.
  result=$(curl -sS --insecure --noproxy '*' --connect-to "::$router:" --compressed --max-time 60 --output "$body" \
    --dump-header "$headers" --write-out '%{http_code} %{content_type}' "${@:2}" "https://$domain$1") || fail "no response for $1"
  read -r status content_type <<<"$result"
  echo "$1: $result"
}

expect_response() {
  [ "$status" = 200 ] || fail "$1 has status $status: $(sed 's/<[^>]*>//g' "$body" | tr -s '[:space:]' ' ' | cut -c 1-100)"
  grep -qF -- "$2" "$body" || { head -c 4000 "$body" && fail "$1 does not contain $2"; }
}

# Usage: expect_text PATH TEXT. For a response without assets, such as that of an API.
expect_text() {
  request "$1" --header 'Accept: text/html,*/*'
  expect_response "$1" "$2"
  ! grep -E '/@vite/client|hmr-client|webpack-dev-server|livereload\.js' "$body" || fail "$1 comes from a development server"
}

# Usage: expect_page PATH TEXT. Also requests the first script or style sheet of the app that the page refers to.
expect_page() {
  local asset type=javascript
  expect_text "$1" "$2"
  asset=$(grep -oE "(src=|href=|import\()[\"']?[^\"' >]+\.(m?js|css)([?][^\"' >]*)?[\"' >]" "$body" |
    sed -E "s/^[a-z]+[=(][\"']?//; s/.$//; s|^https://$domain||" | awk '!/^([a-z]+:|\/\/)/ && !found++') || true
  [ -n "$asset" ] || { head -c 4000 "$body" && fail "$1 refers to no asset of https://$domain"; }
  [[ $asset == /* ]] || asset=${1%/*}/$asset
  [[ ${asset%%\?*} != *.css ]] || type=text/css
  request "$asset"
  [[ $status == 200 && $content_type == *"$type"* ]] || fail "$asset has status $status and type $content_type"
  ! grep -qiE '^\s*<(!doctype )?html' <(head -n 1 "$body") || fail "$asset is an HTML page"
}

# Usage: expect_form PATH DATA TEXT. Posts a form with the headers that a browser sends.
expect_form() {
  request "$1" --header "Origin: https://$domain" --header 'Accept: text/html' --data "$2"
  expect_response "POST $1" "$3"
}

expect_https_redirect() {
  request "$1"
  grep -qi "^location: https://$domain/" "$headers" || fail "$1 has status $status and $(grep -i ^location "$headers" | tr -d '\r')"
}

# Usage: expect_row SQL VALUE. Polls, because a worker may write the row.
expect_row() {
  local deadline=$((SECONDS + 90)) value
  until value=$(flynn pg console -- -Atc "$1" 2>&1) && [ "$value" = "$2" ]; do
    [ "$SECONDS" -lt "$deadline" ] || fail "$1 returns ${value%%$'\n'*}, not $2"
    sleep 2
  done
}

# Usage: expect_lasting_row PATH TEXT [CURL_OPTION...]. The page shows a row, which must outlast whatever replaces the job.
expect_lasting_row() {
  local event
  for event in write push variable restart; do
    case $event in
      push) commit_changed_file && push_commit ;;
      variable) flynn env set "CHANGED=$RANDOM" ;;
      restart) flynn restart ;;
    esac
    request "$1" "${@:3}"
    expect_response "after the $event, $1" "$2"
  done
}

web_processes() {
  # shellcheck disable=SC2016 # the job's shell expands it
  flynn exec web -- bash -c 'for file in /proc/[0-9]*/cmdline; do tr "\0" " " <"$file"; echo; done 2>/dev/null'
}

expect_process() {
  local processes
  processes=$(web_processes)
  [[ $processes == *"$1"* ]] || fail "no process of the web job runs $1"
}

expect_no_development_server() {
  local processes found
  local pattern=' (dev|preview|runserver|--watch|--hot|--reload) |(ng(\.js)?|hugo) serve|(docusaurus|nest)(\.m?js)? start|flask .*run |spring-boot:run'
  processes=$(web_processes)
  echo "$processes"
  ! found=$(grep -m 1 -E "$pattern" <<<"$processes") || fail "a development server runs: $found"
  ! found=$(grep -iE '^server: (Werkzeug|WSGIServer)' "$headers") || fail "a development server responds: $found"
}

# Usage: expect_guide_web_command FRAMEWORK [PATH]. Starts the manual's command in a one-off job, and requests the job's own address.
expect_guide_web_command() {
  local command
  command=$(guide_web_command "$1")
  # shellcheck disable=SC2016 # the job's shell expands it
  flynn run -- bash -c 'PORT=8080 bash -c "$0" >&2 &
    curl -fsS -o /dev/null --noproxy "*" --max-time 60 --retry 90 --retry-delay 1 --retry-connrefused "http://$(hostname -i):8080$1"' \
    "$command" "${2:-/}" || fail "the manual's web command does not serve the app: $command"
}

# The server of a PHP app sees the address that the router has verified, whatever the visitor claims.
expect_visitor_address() {
  request /visitor.php --header 'X-Real-IP: 192.0.2.1' --header 'X-Forwarded-For: 192.0.2.1'
  expect_response /visitor.php '1 address'
}
