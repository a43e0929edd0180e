# shellcheck shell=bash
# Takes commands from the manual's page on frameworks, so that the page cannot become stale.

guide=$root/docs/guide/frameworks.md

# Runs the first code block below a heading.
run_guide_section() {
  local commands
  commands=$(awk -v heading="$1" '
    /^#+ / { inside = substr($0, index($0, " ") + 1) == heading; next }
    inside && /^    / { started = 1 }
    started && /^[^ ]/ { exit }
    inside && started { print substr($0, 5) }' "$guide")
  [ -n "$commands" ] || fail "$guide has no commands below the heading $1"
  eval "$commands"
}

# Runs the one line of code that begins with the given words. `flynn create` gets the name of the entry's app.
run_guide_command() {
  local line
  line=$(awk -v start="    $1" 'index($0, start) == 1' "$guide")
  [[ -n $line && $line != *$'\n'* ]] || fail "$guide must have exactly one command that begins with $1"
  eval "${line/my-app/$app}"
}

# Prints the web command in a framework's row of the table.
guide_web_command() {
  awk -F ' *[|] *' -v row="$1" '$2 == row { gsub("`", "", $3); print $3; found = 1 } END { exit !found }' "$guide" ||
    fail "$guide has no web command for $1"
}
