# shellcheck shell=bash
# The steps of building a Ruby app, sourced by bin/compile.

# The version that the project states: exact, or the beginning of one.
asked_ruby() {
  local text
  text=$(sed -nE '/^RUBY VERSION/{n;s/^ *ruby ([0-9.]+).*/\1/p}' Gemfile.lock 2>/dev/null)
  [ -n "$text" ] || text=$(sed -nE "s/^ruby +[\"']([0-9.]+)[\"'].*/\1/p" Gemfile | head -n 1)
  [ -n "$text" ] || text=$(sed -nE "s/^ruby +[\"'] *(~>|>=) *([0-9]+\.[0-9]+).*/\2/p" Gemfile | head -n 1)
  [ -n "$text" ] || text=$(sed -nE 's/^(ruby-)?([0-9.]+).*/\2/p' .ruby-version 2>/dev/null | head -n 1)
  echo "$text"
}

# The stack's own Ruby where it fits. Any other release is compiled once from its official source.
choose_ruby() {
  local asked own
  asked=$(asked_ruby)
  own=$(/usr/bin/ruby -e 'print RUBY_VERSION')
  if [ -z "$asked" ] || [ -n "$(newest_of "$asked" <<<"$own")" ]; then
    ruby_bin=/usr/bin
  else
    compile_ruby "$asked" "$own"
    ruby_bin=$place/bin
  fi
  export PATH=$ruby_bin:$PATH
  echo "Ruby $(ruby -e 'print RUBY_VERSION')$([ -z "$asked" ] || echo " (asked for: $asked)")"
}

compile_ruby() {
  local asked=$1 own=$2 version mirror work
  mirror=${RUBY_MIRROR:-https://cache.ruby-lang.org/pub/ruby}
  version=$asked
  if [[ $asked != *.*.* ]]; then
    download "$mirror/index.txt" "$TMPDIR/ruby-versions" || fail "$(host_of "$mirror") has no list of Ruby's versions"
    version=$(sed -nE 's/^ruby-([0-9.]+)[[:space:]].*/\1/p' "$TMPDIR/ruby-versions" | sort -u | newest_of "$asked")
    [ -n "$version" ] || fail "there is no Ruby $asked: see the Gemfile"
  fi
  if runtime used ruby "$version"; then return 0; fi
  work=$(mktemp -d)
  echo "Compiling Ruby $version, which takes some minutes the first time"
  (download "$mirror/${version%.*}/ruby-$version.tar.gz" "$work/ruby.tar.gz") ||
    fail "Ruby $version cannot be had. This platform has Ruby $own without compiling: write  ruby \"~> ${own%.*}\"  into the Gemfile"
  tar -xzf "$work/ruby.tar.gz" -C "$work"
  (cd "$work/ruby-$version" &&
    ./configure --prefix="$place" --disable-install-doc --enable-shared --with-rpath="$place/lib" &&
    make -j"$(nproc)" && make install DESTDIR="$work/made") >"$work/log" 2>&1 ||
    { tail -n 20 "$work/log" >&2; fail "Ruby $version cannot be compiled here (see above)"; }
  put_runtime "$work/made$place"
  rm -rf "$work"
}

install_gems() {
  export BUNDLE_PATH=vendor/bundle BUNDLE_WITHOUT=${BUNDLE_WITHOUT:-development:test} BUNDLE_RETRY=2
  # Each job may compile a native extension, and nproc reflects the memory limit.
  export BUNDLE_JOBS=$(($(nproc) < 4 ? $(nproc) : 4))
  export BUNDLE_APP_CONFIG=$TMPDIR/bundle-config BUNDLE_GLOBAL_GEM_CACHE=true BUNDLE_USER_CACHE=$cache/gems
  # The installed Bundler reads lock files of all others; it need not be the one that wrote this one.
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
  # Where the repository has all gems, no server is asked.
  if ! compgen -G 'vendor/cache/*.gem' >/dev/null || ! bundle install --quiet --local 2>/dev/null; then
    bundle install --quiet || fail 'the gems cannot be installed (see above)'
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
