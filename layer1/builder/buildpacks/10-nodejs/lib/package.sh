# shellcheck shell=bash
# Reads the package.json of the current directory.

package() { jq -r "$1 // empty" package.json; }

# Whether package.json may contain the key, literally or with escapes. This is much faster than starting jq.
may_have_key() {
  local text=
  read -rd '' text <package.json || true
  [[ $text = *"\"$1\""* || $text = *\\[u/]* ]]
}

script() { ! may_have_key "$1" || jq -r --arg name "$1" '.scripts[$name] // empty' package.json; }

has_script() { [ -n "$(script "$1")" ]; }

depends_on() {
  may_have_key "$1" && jq -e --arg name "$1" '(.dependencies // {}) + (.devDependencies // {}) | has($name)' package.json >/dev/null
}

# Usage: dev_engines runtime|packageManager. Prints each entry of that member of devEngines as "NAME RANGE".
dev_engines() {
  ! may_have_key devEngines ||
    jq -r --arg kind "$1" '[.devEngines[$kind]?] | flatten[] | objects | "\(.name) \(.version // "")"' package.json
}

# Whether devEngines requires another package manager. If no entry matches, npm follows the last one's onFail.
refuses_npm() {
  may_have_key devEngines && jq -e '[.devEngines.packageManager?] | flatten | map(objects) |
    length > 0 and all(.name != "npm") and (last.onFail | . != "warn" and . != "ignore")' package.json >/dev/null
}

# Prints the version that Volta pins for a tool.
volta_version() { ! may_have_key volta || jq -r --arg name "$1" '.volta[$name]? // empty' package.json; }
