# shellcheck shell=bash
# The steps of building a Deno app, sourced by bin/compile.

# Deno's cache is part of the slug, so that jobs download nothing. A copy serves the next build with the same lock file.
restore_cache() {
  export DENO_DIR=$build/.deno DENO_NO_UPDATE_CHECK=1 DENO_NO_PROMPT=1 NO_COLOR=1 DENO_TLS_CA_STORE=${DENO_TLS_CA_STORE:-mozilla,system}
  saved_cache=
  [ ! -f deno.lock ] || saved_cache=$cache/deno/$deno_version-$(short_hash <deno.lock)
  rm -rf "$DENO_DIR"
  [ ! -d "$saved_cache" ] || cp -a "$saved_cache" "$DENO_DIR"
}

save_cache() {
  [ -n "$saved_cache" ] && [ ! -d "$saved_cache" ] && [ -d "$DENO_DIR" ] || return 0
  rm -rf "$cache/deno"
  mkdir "$cache/deno"
  cp -a "$DENO_DIR" "$saved_cache"
}

# In version 1, this command installs a script instead.
install_dependencies() { [[ $deno_version = 1.* ]] || deno install || fail 'cannot install the dependencies (see above)'; }

run_build_task() {
  touch "$TMPDIR/deno-build-started"
  [ -n "$(task build)" ] || return 0
  step 'Running the build task'
  deno task build || fail 'the build task failed (see above)'
}

# Modules may import URLs and packages that the settings do not list.
cache_entry_points() {
  local modules
  mapfile -t modules < <(modules_of "$1"$'\n'"$(grep -sv '^#' Procfile || true)" | sort -u)
  [ "${#modules[@]}" -gt 0 ] || return 0
  step "Caching the imports of ${modules[*]}"
  # Otherwise Deno caches imports only from a few known hosts. Version 1 has no such limit.
  if [[ $deno_version = 1.* ]]; then deno cache "${modules[@]}"; else deno cache --allow-import "${modules[@]}"; fi ||
    fail 'cannot download the imported modules (see above)'
}

write_profile() {
  mkdir -p .profile.d
  cat >.profile.d/deno.sh <<PROFILE
export PATH="$deno_bin:\$PATH" DENO_DIR="\${DENO_DIR:-$DENO_DIR}" DENO_NO_UPDATE_CHECK=1
export NODE_ENV="\${NODE_ENV:-production}"
[ -z "\${PORT:-}" ] || export DENO_SERVE_ADDRESS="\${DENO_SERVE_ADDRESS:-tcp:0.0.0.0:\$PORT}"
PROFILE
  [ -z "${FLYNN_EXPORT:-}" ] || head -n 1 .profile.d/deno.sh >"$FLYNN_EXPORT"
}
