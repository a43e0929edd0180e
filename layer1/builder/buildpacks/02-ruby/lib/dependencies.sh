# shellcheck shell=bash
# Installs the gems into vendor/bundle, as a layer. Sourced by bin/compile, in the app's directory.

lock_has_platform() { grep -qE "^  (${arch_name[rubygems]}(-gnu)?|ruby)"$'\r?$' Gemfile.lock; }

install_gems() {
  local key vendored=()
  export BUNDLE_PATH=vendor/bundle BUNDLE_WITHOUT=${BUNDLE_WITHOUT:-development:test} BUNDLE_RETRY=2
  # Each job may compile a native extension, and nproc reflects the memory limit.
  export BUNDLE_JOBS=$(($(nproc) < 4 ? $(nproc) : 4))
  # The app's .bundle/config is not read, so it is not among the inputs.
  export BUNDLE_APP_CONFIG=$TMPDIR/bundle-config BUNDLE_GLOBAL_GEM_CACHE=true
  # The installed Bundler can read lock files written by any other version.
  export BUNDLE_VERSION=system BUNDLE_SILENCE_ROOT_WARNING=1
  # Earlier versions kept downloads here.
  rm -rf "$cache/gems" "$cache/bundle"
  [ ! -d vendor/cache ] || mapfile -d '' vendored < <(find -L vendor/cache -type f -print0 | sort -z)
  key=$(gems_key)
  if [ -f Gemfile.lock ]; then
    export BUNDLE_DEPLOYMENT=1
    # A lock file written on a Mac, on Windows or on another architecture does not list this machine. The completed
    # file belongs to the layer, which can only add files.
    if ! lock_has_platform; then
      cat Gemfile.lock >"$TMPDIR/foreign.lock"
      rm Gemfile.lock
    fi
  fi
  BUNDLE_USER_CACHE=$downloads/gems install_layer gems "$key" run_bundler
}

run_bundler() {
  local kept=$downloads/bundle
  if [ -f "$TMPDIR/foreign.lock" ]; then
    mv "$TMPDIR/foreign.lock" Gemfile.lock
    BUNDLE_DEPLOYMENT='' BUNDLE_FROZEN='' bundle lock --add-platform "${arch_name[rubygems]}"
  fi
  discard_stale_downloads "$(extension_settings; layer_key '' "${vendored[@]}")" gems bundle
  # Starting from the previous gems saves compiling their extensions.
  if [ -d "$kept" ] && [ ! -d vendor/bundle ]; then
    mkdir -p vendor
    cp -a "$kept" vendor/bundle
  fi
  # Install offline if the repository vendors all gems.
  if ! compgen -G 'vendor/cache/*.gem' >/dev/null || ! bundle install --quiet --local 2>/dev/null; then
    bundle install --quiet || fail 'cannot install the gems (see above)'
  fi
  bundle clean >/dev/null 2>&1 || true
  # The logs of extensions contain names of temporary files.
  rm -rf "$kept" vendor/bundle/ruby/*/{cache,extensions/*/*/*/{gem_make.out,mkmf.log}}
  [ ! -d vendor/bundle ] || cp -a vendor/bundle "$kept"
}

# What compiled extensions depend on.
extension_settings() {
  command -v ruby
  system_packages
  env | sed -nE '/^(BUNDLE_(BUILD|FORCE)_|C(XX)?FLAGS=|LDFLAGS=)/p' | sort
}

# Prints the key of the gems' layer, or nothing if it must not be reused.
gems_key() {
  local found lines resolved=locked
  found=$(/usr/bin/python3 -I "$packs/02-ruby/lib/gem_inputs.py") || exit
  mapfile -t lines <<<"$found"
  if [ -n "${lines[0]}" ]; then
    explain_reinstall "${lines[0]}"
    return
  fi
  [ -f Gemfile.lock ] && lock_has_platform || resolved=$(today)
  layer_key "$resolved $(system_packages)" "${lines[@]:1}" "${vendored[@]}"
}
