# Reads the contents of the blob store's files. The argument is its database.
set -euo pipefail
run() { psql -v ON_ERROR_STOP=1 -qX --dbname="$database" -c "$1"; }
database=$1
run 'COPY file_chunks (file_id, at, data, written_at) FROM STDIN (FORMAT binary)'
# A backup leaves out files that can be recreated.
run "DELETE FROM files WHERE backend = 'postgres' AND size > 0
  AND NOT EXISTS (SELECT 1 FROM file_chunks WHERE file_chunks.file_id = files.file_id)"
