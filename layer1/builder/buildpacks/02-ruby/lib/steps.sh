# shellcheck shell=bash
# The steps of building a Ruby app, sourced by bin/compile.

# The Ruby version that the project requests: a full version or a prefix.
requested_ruby() {
  local text
  text=$(sed -nE '/^RUBY VERSION/{n;s/^ *ruby ([0-9.]+).*/\1/p}' Gemfile.lock 2>/dev/null)
  [ -n "$text" ] || text=$(sed -nE "s/^ruby +[\"']([0-9.]+)[\"'].*/\1/p" Gemfile | head -n 1)
  [ -n "$text" ] || text=$(sed -nE "s/^ruby +[\"'] *(~>|>=) *([0-9]+\.[0-9]+).*/\2/p" Gemfile | head -n 1)
  [ -n "$text" ] || text=$(sed -nE 's/^(ruby-)?([0-9.]+).*/\2/p' .ruby-version 2>/dev/null | head -n 1)
  echo "$text"
}

# Uses the stack's Ruby if it matches. Any other version is compiled once from the official source.
choose_ruby() {
  local requested own
  requested=$(requested_ruby)
  own=$(/usr/bin/ruby -e 'print RUBY_VERSION')
  if [ -z "$requested" ] || [ -n "$(newest_of "$requested" <<<"$own")" ]; then
    ruby_bin=/usr/bin
  else
    compile_ruby "$requested" "$own"
    ruby_bin=$place/bin
  fi
  export PATH=$ruby_bin:$PATH
  echo "Ruby $(ruby -e 'print RUBY_VERSION')$([ -z "$requested" ] || echo " (requested: $requested)")"
}

compile_ruby() {
  local requested=$1 own=$2 version mirror work
  mirror=${RUBY_MIRROR:-https://cache.ruby-lang.org/pub/ruby}
  version=$requested
  if [[ $requested != *.*.* ]]; then
    download "$mirror/index.txt" "$TMPDIR/ruby-versions" || fail "cannot fetch the list of Ruby versions from $(host_of "$mirror")"
    version=$(sed -nE 's/^ruby-([0-9.]+)[[:space:]].*/\1/p' "$TMPDIR/ruby-versions" | sort -u | newest_of "$requested")
    [ -n "$version" ] || fail "Ruby $requested not found: check the Gemfile"
  fi
  if runtime used ruby "$version"; then return 0; fi
  work=$(mktemp -d)
  echo "Compiling Ruby $version, which takes a few minutes in the first build"
  (download "$mirror/${version%.*}/ruby-$version.tar.gz" "$work/ruby.tar.gz") ||
    fail "cannot download Ruby $version. To use the preinstalled Ruby $own, put  ruby \"~> ${own%.*}\"  in the Gemfile"
  tar -xzf "$work/ruby.tar.gz" -C "$work"
  (cd "$work/ruby-$version" &&
    ./configure --prefix="$place" --disable-install-doc --enable-shared --with-rpath="$place/lib" &&
    make -j"$(nproc)" && make install DESTDIR="$work/staging") >"$work/log" 2>&1 ||
    { tail -n 20 "$work/log" >&2; fail "cannot compile Ruby $version (see above)"; }
  put_runtime "$work/staging$place"
  rm -rf "$work"
}

install_gems() {
  export BUNDLE_PATH=vendor/bundle BUNDLE_WITHOUT=${BUNDLE_WITHOUT:-development:test} BUNDLE_RETRY=2
  # Each job may compile a native extension, and nproc reflects the memory limit.
  export BUNDLE_JOBS=$(($(nproc) < 4 ? $(nproc) : 4))
  export BUNDLE_APP_CONFIG=$TMPDIR/bundle-config BUNDLE_GLOBAL_GEM_CACHE=true BUNDLE_USER_CACHE=$cache/gems
  # The installed Bundler can read lock files written by any other version.
  export BUNDLE_VERSION=system BUNDLE_SILENCE_ROOT_WARNING=1
  if [ -f Gemfile.lock ]; then
    export BUNDLE_DEPLOYMENT=1
    # A lock file written on a Mac or on Windows does not list this machine.
    grep -qE '^  (x86_64-linux|ruby)' Gemfile.lock || BUNDLE_DEPLOYMENT= BUNDLE_FROZEN= bundle lock --add-platform x86_64-linux
  fi
  if [ -d "$cache/bundle" ] && [ ! -d vendor/bundle ]; then
    mkdir -p vendor
    cp -a "$cache/bundle" vendor/bundle
  fi
  # Install offline if the repository vendors all gems.
  if ! compgen -G 'vendor/cache/*.gem' >/dev/null || ! bundle install --quiet --local 2>/dev/null; then
    bundle install --quiet || fail 'cannot install the gems (see above)'
  fi
  bundle clean >/dev/null 2>&1 || true
  rm -rf "$cache/bundle" vendor/bundle/ruby/*/cache
  [ ! -d vendor/bundle ] || cp -a vendor/bundle "$cache/bundle"
}

precompile_assets() {
  [ -f config/application.rb ] && [ -f Rakefile ] || return 0
  [ -d app/assets ] || [ -d app/javascript ] || return 0
  step 'Precompiling assets'
  RAILS_ENV=${RAILS_ENV:-production} SECRET_KEY_BASE=${SECRET_KEY_BASE:-only-for-the-build} SECRET_KEY_BASE_DUMMY=1 \
    DATABASE_URL=${DATABASE_URL:-postgres://none@127.0.0.1/none} bundle exec rake assets:precompile ||
    fail 'rake assets:precompile failed (see above)'
  rm -rf tmp/cache
}

write_profile() {
  mkdir -p .profile.d
  cat >.profile.d/ruby.sh <<PROFILE
export PATH="$ruby_bin:/app/bin:\$PATH" BUNDLE_PATH=/app/vendor/bundle BUNDLE_VERSION=system
export BUNDLE_WITHOUT="\${BUNDLE_WITHOUT:-development:test}" BUNDLE_APP_CONFIG=/tmp/.bundle
export RACK_ENV="\${RACK_ENV:-production}" RAILS_ENV="\${RAILS_ENV:-production}"
export RAILS_SERVE_STATIC_FILES="\${RAILS_SERVE_STATIC_FILES:-enabled}" RAILS_LOG_TO_STDOUT="\${RAILS_LOG_TO_STDOUT:-enabled}"
PROFILE
}
