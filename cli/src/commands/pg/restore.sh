# Restores an archive of pg_dump (standard input) into the database that PGDATABASE names, in one
# transaction. $1 is SQL to run first. Existing schemas and extensions are reused.
# SUSPEND_CHECKS and RESUME_CHECKS are the SQL to run before and after the rows are loaded.
set -eu -o pipefail
directory=$(mktemp -d -p /data 2> /dev/null || mktemp -d)
trap 'rm -rf "$directory"' EXIT
archive=$directory/archive
cat > "$archive"

contents() { pg_restore --list "$1" > "$directory/all" 2> "$directory/error"; }

if ! contents "$archive"; then
  # A dump of the directory format comes as a tar of its directory.
  mkdir "$directory/files"
  tar -xf "$archive" -C "$directory/files" 2> /dev/null || true
  toc=$(find "$directory/files" -name toc.dat -print -quit)
  if [ -n "$toc" ]; then
    rm "$archive"
    archive=$(dirname "$toc")
  fi
  contents "$archive" || { cat "$directory/error" >&2; exit 1; }
fi

sql() {
  list=$1
  shift
  pg_restore --no-owner --no-acl --file=- --use-list="$list" "$@" "$archive"
}

entry='^[0-9]+; [0-9]+ [0-9]+'

# Heroku's schema _heroku and the event triggers that call its functions only work on Heroku.
grep -E "$entry (SCHEMA - _heroku|FUNCTION _heroku|COMMENT _heroku|COMMENT - SCHEMA \"?_heroku\"?) " "$directory/all" \
  > "$directory/heroku" || true
grep -E "$entry EVENT TRIGGER - " "$directory/all" > "$directory/triggers" || true
while IFS= read -r trigger; do
  printf '%s\n' "$trigger" > "$directory/trigger"
  if [[ $(sql "$directory/trigger") =~ EXECUTE\ (FUNCTION|PROCEDURE)\ \"?_heroku\"?\. ]]; then
    printf '%s\n' "$trigger" >> "$directory/heroku"
  fi
done < "$directory/triggers"
if [ -s "$directory/heroku" ]; then
  echo "note: skipping Heroku's schema _heroku and its event triggers" >&2
fi
grep -vxFf "$directory/heroku" "$directory/all" > "$directory/wanted"

first="$entry (SCHEMA|EXTENSION) - "
grep -E "$first" "$directory/wanted" > "$directory/first" || true
grep -vE "$first|$entry COMMENT - EXTENSION " "$directory/wanted" > "$directory/rest"
printf '%s\n' "$SUSPEND_CHECKS" > "$directory/suspend"
rows='^-- Data for Name: .*; Type: TABLE DATA; '

{
  printf 'BEGIN;\n%s\n' "$1"
  sql "$directory/first" | sed -E 's/^CREATE SCHEMA /CREATE SCHEMA IF NOT EXISTS /'
  # Its own BEGIN and final COMMIT are removed. If it fails, this block exits before the COMMIT below.
  sql "$directory/rest" --clean --if-exists --single-transaction | LC_ALL=C sed -E \
    -e '0,/^BEGIN;$/{/^BEGIN;$/d}' \
    -e "0,/$rows/{/$rows/r $directory/suspend" -e '}' \
    -e '/^COMMIT;$/{N;N;N;s/^COMMIT;(\n\n--\n-- PostgreSQL database dump complete)$/\1/}'
  printf '%s\nCOMMIT;\n' "$RESUME_CHECKS"
} | psql --no-psqlrc --quiet --set=ON_ERROR_STOP=1 --output=/dev/null
