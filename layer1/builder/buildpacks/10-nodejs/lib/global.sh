# shellcheck shell=bash
# Lets the app's scripts run `npm install -g` and `corepack enable`, which would write to the read-only runtime.
# Sourced by bin/compile.

# Corepack creates its shims beside the `corepack` on PATH. They exist only during the build, and the package managers
# that are installed after this call take precedence.
redirect_corepack() {
  local shims
  has corepack || return 0
  shims=$(mktemp -d)
  ln -s "$(command -v corepack)" "$shims/"
  export PATH=$shims:$PATH COREPACK_HOME=${COREPACK_HOME:-$cache/corepack}
}

# Global packages become part of the slug, unless the app sets a prefix. npx fails unless the prefix has the directory lib.
redirect_global_packages() {
  global_prefix=$top/.npm-global
  mkdir -p "$global_prefix/lib"
  [ -n "${NPM_CONFIG_PREFIX:-}${npm_config_prefix:-}" ] || export npm_config_prefix=$global_prefix
  export PATH=$global_prefix/bin:$PATH
}

# Adds the commands of global packages to PATH at run time.
keep_global_packages() {
  if [ -d "$global_prefix/bin" ]; then
    use "$global_prefix/bin"
  elif [ -d "$global_prefix" ]; then
    find "$global_prefix" -type d -empty -delete
  fi
}
