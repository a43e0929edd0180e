# shellcheck shell=bash
# Parts that the keys of several buildpacks' dependency layers share.

# Usage: install_afresh REASON. Explains an empty key.
install_afresh() { echo "Installing afresh, because $1" >&2; }

# Identifies the packages of the Aptfile, against which dependencies may be compiled.
system_packages() { [ ! -d "$top/.apt" ] || find "$top/.apt" -type f -printf '%P %s\n' | sort | short_hash; }

today() { date -u +%F; }
