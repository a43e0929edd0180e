# shellcheck shell=bash
# Parts that the keys of several buildpacks' dependency layers share.

# Usage: explain_reinstall REASON. Explains an empty key.
explain_reinstall() { echo "Installing all dependencies, because $1" >&2; }

# Identifies the packages of the Aptfile, against which dependencies may be compiled.
system_packages() { [ ! -d "$top/.apt" ] || find "$top/.apt" -type f -printf '%P %s\n' | sort | short_hash; }

today() { date -u +%F; }
