# shellcheck shell=bash
# Versions that a project declares for the version managers mise and asdf.

# In mise's order of precedence. Its *.local.toml files are meant for one developer's machine.
tool_version_files=({.,}mise.toml {.,}mise/config.toml .config/mise.toml .config/mise/config.toml
  '.config/mise/conf.d/*.toml' .tool-versions)

# Usage: tool_version NAME…. Prints the version that the nearest file declares for one of a tool's names, without a
# leading v. Prints nothing for `latest` and `system`.
tool_version() {
  local directory=$PWD files=() pattern file found version
  while :; do
    for pattern in "${tool_version_files[@]}"; do
      for file in "$directory"/$pattern; do
        [ ! -f "$file" ] || files+=("$file")
      done
    done
    [[ $directory = "${top:-$PWD}"/* ]] || break
    directory=${directory%/*}
  done
  [ "${#files[@]}" -gt 0 ] || return 0
  found=$(/usr/bin/python3 -I "$packs/lib/tool_versions.py" "$*" "${files[@]}") || exit
  [ -n "$found" ] || return 0
  version=${found%%$'\t'*}
  file=${found#*$'\t'}
  file=${file#"${top:-$PWD}"/}
  if [[ $version =~ ^(latest|system)$ || ! $version =~ ^[A-Za-z0-9][A-Za-z0-9.+/*_-]*$ ]]; then
    warn_once "Ignoring $1 $version in $file: write a version number to select a release"
  else
    echo "$version"
  fi
}
