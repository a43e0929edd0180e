# shellcheck shell=bash
# Warns when an app would lose the data in an SQLite database.

# Looks for SQLite in the sources. Their path for the database is unknown, so any volume may hold it.
check_sqlite() {
  local evidence
  [ -z "${FLYNN_VOLUMES:-}" ] && [ ! -e "$TMPDIR/sqlite-checked" ] || return 0
  : >"$TMPDIR/sqlite-checked"
  # A failure of this check is no reason to fail the build.
  evidence=$(/usr/bin/python3 -I "$packs/lib/find_sqlite.py") || return 0
  [ -z "$evidence" ] || warn_about_sqlite "$evidence"
}

is_on_volume() {
  local path
  while IFS= read -r path; do
    [[ -z $path || $1 != "${path%/}"/* ]] || return 0
  done <<<"${FLYNN_VOLUMES:-}"
  return 1
}

# Usage: warn_about_sqlite EVIDENCE
warn_about_sqlite() {
  [ ! -e "$TMPDIR/sqlite-warned" ] || return 0
  : >"$TMPDIR/sqlite-warned"
  warn "This app uses SQLite ($1) without a volume, so each deployment and restart loses its data." \
    "Keep the database on a volume ('flynn volume add web:PATH'), or use PostgreSQL ('flynn resource add postgres')."
}
