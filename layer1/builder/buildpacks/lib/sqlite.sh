# shellcheck shell=bash
# Reports the app's SQLite databases to the controller, which adds a volume for them or refuses the build.

check_sqlite() {
  [ ! -e "$TMPDIR/sqlite-checked" ] || return 0
  : >"$TMPDIR/sqlite-checked"
  report_sqlite
}

# Usage: report_sqlite [ARGUMENT…], with the arguments that find_sqlite.py takes after TOP.
# shellcheck disable=SC2120 # other files pass arguments
report_sqlite() {
  local links directory=$top/.flynn/sqlite
  links=$(/usr/bin/python3 -I "$packs/lib/find_sqlite.py" "$top" "$@") || fail 'cannot check whether the app uses SQLite (see above)'
  [ -n "$links" ] || return 0
  mkdir -p "$directory" "$top/.profile.d"
  echo "$links" >>"$directory/links"
  cp "$packs/lib/keep_sqlite.py" "$directory/"
  # An app that has accepted temporary data has no volume.
  cat >"$top/.profile.d/sqlite.sh" <<PROFILE
if [ -d /var/lib/sqlite ]; then
  LD_LIBRARY_PATH= /usr/bin/python3 -I ${directory@Q}/keep_sqlite.py /var/lib/sqlite ${directory@Q}/links || exit
fi
PROFILE
}

# Whether jobs link one of the app's databases to a volume.
keeps_sqlite() { [ -s "$top/.flynn/sqlite/links" ]; }

is_on_volume() {
  local path
  while IFS= read -r path; do
    [[ -z $path || $1 != "${path%/}"/* ]] || return 0
  done <<<"${FLYNN_VOLUMES:-}"
  return 1
}
