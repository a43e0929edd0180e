# shellcheck shell=bash
# Installs the gems into vendor/bundle, as a layer. Sourced by bin/compile, in the app's directory.

lock_has_platform() { grep -qE "^  (${arch_name[rubygems]}(-gnu)?|ruby)"$'\r?$' Gemfile.lock; }

install_gems() {
  local key
  export BUNDLE_PATH=vendor/bundle BUNDLE_WITHOUT=${BUNDLE_WITHOUT:-development:test} BUNDLE_RETRY=2
  # Each job may compile a native extension, and nproc reflects the memory limit.
  export BUNDLE_JOBS=$(($(nproc) < 4 ? $(nproc) : 4))
  # The app's .bundle/config is not read, so it is not among the inputs.
  export BUNDLE_APP_CONFIG=$TMPDIR/bundle-config BUNDLE_GLOBAL_GEM_CACHE=true
  # The installed Bundler can read lock files written by any other version.
  export BUNDLE_VERSION=system BUNDLE_SILENCE_ROOT_WARNING=1
  # Earlier versions kept downloads here.
  rm -rf "$cache/gems" "$cache/bundle"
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
  local kept
  if [ -f "$TMPDIR/foreign.lock" ]; then
    mv "$TMPDIR/foreign.lock" Gemfile.lock
    BUNDLE_DEPLOYMENT='' BUNDLE_FROZEN='' bundle lock --add-platform "${arch_name[rubygems]}"
  fi
  # Starting from the previous gems saves compiling their extensions, unless the settings for that have changed.
  kept=$downloads/bundle/$({
    command -v ruby
    system_packages
    # Bundler does not notice a vendored gem that was rebuilt with the same version.
    layer_key '' vendor/cache/*.gem
    env | sed -nE '/^(BUNDLE_(BUILD|FORCE)_|C(XX)?FLAGS=|LDFLAGS=)/p' | sort
  } | short_hash)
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
  rm -rf "$downloads/bundle" vendor/bundle/ruby/*/{cache,extensions/*/*/*/{gem_make.out,mkmf.log}}
  mkdir "$downloads/bundle"
  [ ! -d vendor/bundle ] || cp -a vendor/bundle "$kept"
}

# Prints the key of the gems' layer, or nothing if it must not be reused.
gems_key() {
  local files=(Gemfile) index name reason resolved=locked
  # The list grows while it is read, and its limit ends a cycle.
  for ((index = 0; index < ${#files[@]} && index < 100; index++)); do
    while IFS= read -r name; do
      [[ $name = /* ]] || name=$(dirname "${files[index]}")/$name
      files+=("$name")
    done < <(sed -nE "s/$eval_gemfile/\1/p" "${files[index]}" 2>/dev/null)
  done
  reason=$(why_gems_change "${files[@]}")
  if [ -n "$reason" ]; then
    explain_reinstall "$reason"
    return
  fi
  [ -f Gemfile.lock ] && lock_has_platform || resolved=$(today)
  [ ! -d vendor/cache ] || mapfile -d '' -O "${#files[@]}" files < <(find -L vendor/cache -type f -print0 | sort -z)
  layer_key "$resolved $(system_packages)" "${files[@]}" Gemfile.lock .ruby-version .tool-versions {.,}mise.toml
}

# A line that includes a file by a literal name.
eval_gemfile="^\s*eval_gemfile[ (]+[\"']([^\"'#]+)[\"'][ )]*(#.*)?$"

# Usage: why_gems_change GEMFILE…. Prints why the same files may give other gems, if they may.
why_gems_change() {
  local code
  code=$(sed -E "/$eval_gemfile/d; /^\s*#/d; s/\s#\s.*//; s/File\.read\(.\.ruby-version.\)//" "$@" 2>/dev/null) || true
  if [ -n "${BUNDLE_GEMFILE:-}${BUNDLE_CACHE_PATH:-}" ]; then
    echo 'BUNDLE_GEMFILE or BUNDLE_CACHE_PATH is set'
  elif [ -e vendor/bundle ]; then
    echo 'vendor/bundle is committed'
  elif grep -qsE '^PATH|^  remote: (file:|[./])' Gemfile.lock || grep -qE '^\s*(gemspec|path)\b|\bpath:|:path\b|file:/' <<<"$code"; then
    echo 'the Gemfile has local gems'
  elif grep -qE '(^|[;{]|\b(do|then))\s*(require|require_relative|load|plugin|system)[ (]|\b(File|Dir|IO|Pathname|YAML|JSON)[.[(]|eval[_ (]|`|%x' <<<"$code"; then
    echo 'the Gemfile runs code or plugins that may read other files'
  elif [ ! -f Gemfile.lock ] && grep -qE '\b(git|github|gitlab|bitbucket|gist)(:| *=>| +["'\''])' <<<"$code"; then
    echo 'the Gemfile has gems from Git, and there is no Gemfile.lock'
  fi
}
