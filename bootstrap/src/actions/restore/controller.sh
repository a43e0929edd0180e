# Runs a script in the controller's database, in one transaction. The argument is the database.
set -euo pipefail
psql -v ON_ERROR_STOP=1 -qX -o /dev/null --single-transaction --dbname="$1" --file=-
