# Restores an archive of pg_dump (standard input) into the database that PGDATABASE names: all of it in one
# transaction, or nothing. $1 is SQL to run first. Schemas and extensions that are there stay and are used.
# SUSPEND_CHECKS and RESUME_CHECKS are the SQL to run before and after the rows are loaded.
set -eu -o pipefail
folder=$(mktemp -d -p /data 2> /dev/null || mktemp -d)
trap 'rm -rf "$folder"' EXIT
archive=$folder/archive
cat > "$archive"

contents() { pg_restore --list "$1" > "$folder/all" 2> "$folder/refusal"; }

if ! contents "$archive"; then
  # A dump of the directory format comes as a tar of its folder.
  mkdir "$folder/files"
  tar -xf "$archive" -C "$folder/files" 2> /dev/null || true
  toc=$(find "$folder/files" -name toc.dat -print -quit)
  if [ -n "$toc" ]; then
    rm "$archive"
    archive=$(dirname "$toc")
  fi
  contents "$archive" || { cat "$folder/refusal" >&2; exit 1; }
fi

sql() {
  list=$1
  shift
  pg_restore --no-owner --no-acl --file=- --use-list="$list" "$@" "$archive"
}

entry='^[0-9]+; [0-9]+ [0-9]+'

# Heroku's schema _heroku and the event triggers that call its functions only work on Heroku.
grep -E "$entry (SCHEMA - _heroku|FUNCTION _heroku|COMMENT _heroku|COMMENT - SCHEMA \"?_heroku\"?) " "$folder/all" \
  > "$folder/heroku" || true
grep -E "$entry EVENT TRIGGER - " "$folder/all" > "$folder/triggers" || true
while IFS= read -r trigger; do
  printf '%s\n' "$trigger" > "$folder/trigger"
  if [[ $(sql "$folder/trigger") =~ EXECUTE\ (FUNCTION|PROCEDURE)\ \"?_heroku\"?\. ]]; then
    printf '%s\n' "$trigger" >> "$folder/heroku"
  fi
done < "$folder/triggers"
if [ -s "$folder/heroku" ]; then
  echo "note: skipping Heroku's schema _heroku and its event triggers" >&2
fi
grep -vxFf "$folder/heroku" "$folder/all" > "$folder/wanted"

first="$entry (SCHEMA|EXTENSION) - "
grep -E "$first" "$folder/wanted" > "$folder/first" || true
grep -vE "$first|$entry COMMENT - EXTENSION " "$folder/wanted" > "$folder/rest"
printf '%s\n' "$SUSPEND_CHECKS" > "$folder/suspend"
rows='^-- Data for Name: .*; Type: TABLE DATA; '

{
  printf 'BEGIN;\n%s\n' "$1"
  sql "$folder/first" | sed -E 's/^CREATE SCHEMA /CREATE SCHEMA IF NOT EXISTS /'
  # Its own BEGIN and final COMMIT are removed. If it fails, this block exits before the COMMIT below.
  sql "$folder/rest" --clean --if-exists --single-transaction | LC_ALL=C sed -E \
    -e '0,/^BEGIN;$/{/^BEGIN;$/d}' \
    -e "0,/$rows/{/$rows/r $folder/suspend" -e '}' \
    -e '/^COMMIT;$/{N;N;N;s/^COMMIT;(\n\n--\n-- PostgreSQL database dump complete)$/\1/}'
  printf '%s\nCOMMIT;\n' "$RESUME_CHECKS"
} | psql --no-psqlrc --quiet --set=ON_ERROR_STOP=1 --output=/dev/null
