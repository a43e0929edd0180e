# shellcheck shell=bash
# Versions that a project declares for the version managers mise and asdf.

# In mise's order of precedence. Its *.local.toml files are meant for one developer's machine.
tool_version_files=({.,}mise.toml {.,}mise/config.toml .config/mise.toml .config/mise/config.toml
  '.config/mise/conf.d/*.toml' .tool-versions)

# Usage: tool_version NAME…. Prints the version that the nearest file declares for one of a tool's names, without a
# leading v. Prints nothing for `latest` and `system`, and for an app that was first built when these files were ignored.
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
  elif has_old_defaults; then
    warn_once "Ignoring $1 $version in $file, because this app was first built without it. To use it, $(version_advice "$1")"
  else
    echo "$version"
  fi
}

# Where a buildpack reads a tool's version for all apps.
version_advice() {
  case $1 in
    python | ruby | bun) echo "put the version in a file named .$1-version" ;;
    node | nodejs) echo 'set engines.node in package.json' ;;
    npm | pnpm | yarn) echo 'set packageManager in package.json' ;;
    java) echo 'set java.runtime.version in system.properties' ;;
    go | golang) echo 'set the toolchain directive in go.mod' ;;
    rust) echo 'set the channel in rust-toolchain.toml' ;;
    php) echo 'require that version of php in composer.json' ;;
    *) echo 'see docs/guide/builds.md' ;;
  esac
}
