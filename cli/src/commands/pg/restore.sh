# Restores an archive of pg_dump (standard input) into the database that PGDATABASE names, in one
# transaction. $1 is SQL to run first. Existing schemas and extensions are reused.
# SUSPEND, RESUME, ATTEMPT and SETTINGS are the SQL files of these names, and LAST is SQL to run before the commit.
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

# The dump qualifies all names and empties the search path, but the app's functions may depend on it.
sql() {
  list=$1
  shift
  pg_restore --no-owner --no-acl --file=- --use-list="$list" "$@" "$archive" |
    LC_ALL=C sed "0,/^SET row_security/{/^SELECT pg_catalog.set_config('search_path'/d}"
}

# Passes standard input to the SQL in $1, in a quote that the dump cannot contain.
with_statements() {
  local quote=\$flynn_${directory##*.}\$
  printf "SELECT pg_catalog.set_config('flynn.statements', %s" "$quote"
  cat
  printf '%s, true);\n%s\n' "$quote" "$1"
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

# If a step fails, this block exits before the COMMIT.
{
  printf 'BEGIN;\n%s\n' "$1"
  sql "$directory/first" | sed -E 's/^CREATE SCHEMA /CREATE SCHEMA IF NOT EXISTS /'
  sql /dev/null --create | with_statements "$SETTINGS"
  # The statements that drop objects come before the first object's heading.
  sql "$directory/rest" --section=post-data --clean --if-exists | LC_ALL=C sed '/^-- Name: /,$d' | with_statements "$ATTEMPT"
  sql "$directory/rest" --section=pre-data --clean --if-exists
  printf '%s\n' "$SUSPEND"
  # Its own BEGIN and final COMMIT are removed. Without them, it would commit after the large objects.
  sql "$directory/rest" --section=data --clean --if-exists --single-transaction | LC_ALL=C sed -E \
    -e '0,/^BEGIN;$/{/^BEGIN;$/d}' \
    -e '/^COMMIT;$/{N;N;N;s/^COMMIT;(\n\n--\n-- PostgreSQL database dump complete)$/\1/}'
  printf '%s\n' "$RESUME"
  sql "$directory/rest" --section=post-data | with_statements "$ATTEMPT"
  printf '%s\nCOMMIT;\n' "$LAST"
} | psql --no-psqlrc --quiet --set=ON_ERROR_STOP=1 --output=/dev/null
