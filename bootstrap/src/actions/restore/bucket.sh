# Reads the contents of the files that the blob store kept in a bucket. The argument is its database.
set -euo pipefail
psql -v ON_ERROR_STOP=1 -qX --dbname="$1" -c 'COPY file_chunks (file_id, at, data) FROM STDIN (FORMAT binary)'
