#!/usr/bin/env bash
# What a user does with a client, against a real platform. script/test-clients runs it on a host, where `flynn` is the
# cluster admin's native client. Usage: scenario.sh PLATFORM LAUNCHER, in a temporary directory.
set -euo pipefail

platform=$1 client=$2 checkout=$(dirname "$0")/../..
app=clients-${platform/_/-}-$RANDOM
email=$app@example.com password='a long password, with ü'
admin=(env "HOME=$HOME" "FLYNNRC=$FLYNNRC" flynn)
background=()
export HOME=$PWD/home
unset FLYNNRC
mkdir "$HOME"

clean_up() {
  [ ${#background[@]} -eq 0 ] || kill "${background[@]}" 2>/dev/null || :
  "${admin[@]}" -a "$app" delete -y >/dev/null 2>&1 || :
}
trap clean_up EXIT

stage() { printf -- '-----> %s\n' "$1"; }
fail() { printf 'ERROR: %s\n' "$1" >&2; exit 1; }
expect() { [ "$1" = "$2" ] || fail "expected ${2@Q}, got ${1@Q}"; }
on_app() { timeout 600 "$client" -a "$app" "$@"; }
eventually() {
  for _ in $(seq 600); do
    "$@" && return 0
    sleep 0.2
  done
  fail "timed out: $*"
}
page_has() { curl -sf --max-time 5 "http://$app.$domain/" | grep -q "$1"; }

stage 'accept an invitation, log out and log in'
link=$("${admin[@]}" user invite --team default --role admin "$email" | grep -o 'https://[^ '\'']*' | head -n 1)
domain=$("${admin[@]}" -a controller env get DEFAULT_ROUTE_DOMAIN)
export WINEPATH=Z:$PWD
"$client" login --password-stdin "$link" <<<"$password"
"$client" logout
"$client" login --password-stdin --email "$email" <<<"$password"
"$client" whoami | grep -F "$email"

stage 'git push with the client as credential helper'
if [[ $platform == windows_* ]]; then
  grep -E "credential\.https://git\.$domain\.helper !Z:/.*\.exe git-credentials$" git.log
else
  git config --global "credential.https://git.$domain.helper" | grep ' git-credentials$'
fi
"$client" create --remote= "$app"
cp -r "$checkout/examples/procfile" app
git -C app init -q -b main
git -C app add -A
git -C app -c user.name=test -c user.email=test@example.com commit -q -m test
"${admin[@]}" -a controller env get CA_CERT >ca.pem
# The empty value discards the helper that the login has configured, which git cannot start without an emulator.
GIT_SSL_CAINFO=$PWD/ca.pem GIT_TERMINAL_PROMPT=0 git -C app -c credential.helper= -c "credential.helper=$client git-credentials" \
  push "https://git.$domain/$app.git" main
eventually page_has 'Hello from Flynn'

stage 'deploy an archive'
sed -i 's/Hello from Flynn/Hello again/' app/web.pl
tar -cf app.tar -C app Procfile clock web.pl
on_app deploy --archive app.tar
eventually page_has 'Hello again'

stage 'follow the log'
"$client" -a "$app" log -f -n 100 >followed &
background+=($!)
eventually grep -q 'listening on' followed
on_app run -d echo 'written while following'
eventually grep -q 'written while following' followed

stage 'run and exec: arguments, binary input and output, exit status'
{ printf 'CRLF\r\nLF\nCtrl-Z\032\n'; head -c 1M /dev/urandom; } >binary
for command in run 'exec web'; do
  read -ra words <<<"$command"
  expect "$(on_app "${words[@]}" -- printf '[%s]' 'a "b"' "ü\\" </dev/null)" '[a "b"][ü\]'
  on_app "${words[@]}" cat <binary >echoed
  cmp binary echoed
  status=0
  on_app "${words[@]}" 'exit 7' </dev/null || status=$?
  expect "$status" 7
done

stage 'exec at a terminal'
# The console of wine 10 does not pass Ctrl-C on to a program in raw mode.
key=$([[ $platform == windows_* ]] && echo TSTP || echo INT)
python3 "$checkout/tests/clients/terminal.py" "$key" "$client" -a "$app" exec web

stage 'copy a directory to a job and back'
mkdir -p 'files/with space/empty'
cp binary 'files/with space/ü.bin'
on_app cp files web:/tmp/files
expect "$(on_app exec web -- sha256sum '/tmp/files/with space/ü.bin' </dev/null | cut -c -64)" "$(sha256sum binary | cut -c -64)"
on_app cp web:/tmp/files copy
diff -r files copy

stage 'query a database through a tunnel'
on_app resource add postgres
"$client" -a "$app" pg tunnel >url 2>tunnel.log &
background+=($!)
eventually grep -q '^postgres://' url
expect "$(psql -XAtc 'SELECT 6 * 7' "$(head -n 1 url)")" 42

stage 'delete the app'
on_app delete -y
