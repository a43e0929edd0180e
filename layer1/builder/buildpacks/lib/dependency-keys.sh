# shellcheck shell=bash
# Parts that the keys of several buildpacks' dependency layers share.

# Usage: explain_reinstall REASON. Explains an empty key.
explain_reinstall() { echo "Installing all dependencies, because $1" >&2; }

# Identifies the packages of the Aptfile, against which dependencies may be compiled.
system_packages() {
  [ ! -d "$top/.apt" ] || (cd "$top/.apt" && find . -type l -printf '%p %l\n' -o -type f -exec cksum {} + | sort | short_hash)
}

# Identifies the repository's files that may be packages.
local_archives() {
  find "$top" -regextype posix-extended -regex '.*/(\.git|\.venv|\.apt|\.yarn|\.flynn|node_modules|vendor/bundle)' -prune -o \
    -iregex '.*\.(whl|gem|zip|phar|tgz|tar(\.[a-z0-9]+)?)' -xtype f -exec sha256sum {} + | sort
}

today() { date -u +%F; }
