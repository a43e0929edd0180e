# The script with which Flynn 0d0a3d3 wrote postgres.sql.gz (backup format 1).
# Writes roles and databases as one script for psql, packed. Arguments: the controller's database and the blob store's.
#
# Each database is dumped as it is at one moment. The controller's comes first and the blob store's last: whatever the
# controller refers to is in the databases dumped later, also when apps are deployed and databases made meanwhile.
set -euo pipefail
controller=$1 blobs=$2

# The server that the script is for has some of the roles already.
roles() {
  pg_dumpall --globals-only |
    sed -E 's/^CREATE ROLE .*;$/DO $$BEGIN & EXCEPTION WHEN duplicate_object THEN NULL; END$$;/'
}

list() {
  psql -AtX -v "controller=$controller" -v "blobs=$blobs" <<'SQL'
SELECT datname FROM pg_database
WHERE datallowconn AND NOT datistemplate AND datname NOT IN ('postgres', :'controller', :'blobs')
ORDER BY datname
SQL
}

databases() {
  local names name count
  roles
  pg_dump --create --dbname="$controller"
  names=$(list)
  # Those that were made since have owners of their own.
  roles
  while IFS= read -r name; do
    # It may have been removed since it was listed.
    count=$(psql -AtX -v "name=$name" <<<"SELECT count(*) FROM pg_database WHERE datallowconn AND datname = :'name'")
    [ "$count" = 0 ] || pg_dump --create --dbname="$name"
  done <<<"$names"
  # The contents of its files are an entry of their own.
  pg_dump --create --exclude-table-data=public.file_chunks --dbname="$blobs"
}

databases | gzip -4
