# shellcheck shell=bash
# The steps of building a Ruby app, sourced by bin/compile.

# The Ruby version that the project requests: a full version or a prefix.
requested_ruby() {
  local text
  text=$(sed -nE '/^RUBY VERSION/{n;s/^ *ruby ([0-9.]+).*/\1/p}' Gemfile.lock 2>/dev/null)
  [ -n "$text" ] || text=$(sed -nE "s/^ruby +[\"']([0-9.]+)[\"'].*/\1/p" Gemfile | head -n 1)
  [ -n "$text" ] || text=$(ruby_of_range "$(sed -nE "s/^ruby +([\"'] *[~<>=].*)/\1/p" Gemfile | head -n 1)")
  [ -n "$text" ] || text=$(sed -nE 's/^(ruby-)?([0-9.]+).*/\2/p' .ruby-version 2>/dev/null | head -n 1)
  if [ -z "$text" ] && grep -qE '^ruby .*\.tool-versions' Gemfile; then
    text=$(sed -nE 's/^ruby +([0-9.]+).*/\1/p' .tool-versions)
  fi
  [ -n "$text" ] || text=$(tool_version ruby) || exit
  echo "${text#ruby-}"
}

# Resolves the requirements of a Gemfile's `ruby` line: to the stack's Ruby if it matches, or else to the lower bound's
# minor version.
ruby_of_range() {
  [ -n "$1" ] || return 0
  /usr/bin/ruby -e 'range = ARGV[0].scan(/[~<>=!]+ *\d[\d.]*/)
    fits = Gem::Requirement.new(range).satisfied_by?(Gem::Version.new(RUBY_VERSION))
    puts (fits ? RUBY_VERSION : ARGV[0])[/\d+\.\d+/]' -- "$1"
}

choose_ruby() {
  local requested own
  requested=$(requested_ruby)
  own=$(/usr/bin/ruby -e 'print RUBY_VERSION')
  if grep -qE '^ruby .*engine(:| *=>) *.(jruby|truffleruby)' Gemfile; then
    fail 'the Gemfile requests JRuby or TruffleRuby, which this buildpack does not install: use a Dockerfile'
  fi
  if [ -n "$(newest_of "$requested" <<<"$own")" ]; then
    ruby_bin=/usr/bin
  else
    provide --or "$(cut -d. -f1,2 <<<"$requested")" --hint "change the Gemfile or .ruby-version; ${own%.*} is preinstalled" \
      used ruby Ruby "$requested" "ruby_official:$(host_of "$(ruby_mirror)")" ruby_conda:conda-forge
    ruby_bin=$place/bin
  fi
  export PATH=$ruby_bin:$PATH
  echo "Ruby $(ruby -e 'print RUBY_VERSION')${requested:+ (requested: $requested)}"
  [ -n "$requested" ] || advise_if "$(ruby_version_errors)" \
    "Ruby ${own%.*} was chosen by default. To use another version, put it in a file named .ruby-version."
}

# What Bundler, the compiler and Ruby itself print for code that needs another version.
ruby_version_errors() {
  any_of 'requires ruby|your ruby version is|current ruby version|error: .*[^a-z]rb_[a-z]' \
    'undefined method .(untaint|taint|tainted\?|exists\?)|cannot load such file -- (net/(smtp|pop|imap|ftp)|matrix|webrick|rexml)'
}

ruby_mirror() { echo "${RUBY_MIRROR:-https://cache.ruby-lang.org/pub/ruby}"; }

# The columns of index.txt are name, URL, SHA-1, SHA-256 and SHA-512.
ruby_official_find() {
  local releases best
  releases=$(download_index "$(ruby_mirror)/index.txt" | awk '$1 ~ /^ruby-[0-9.]+$/ && $2 ~ /\.tar\.gz$/ { print substr($1, 6), $4 }')
  best=$(cut -d' ' -f1 <<<"$releases" | newest_of "$1")
  [ -z "$best" ] || grep -m 1 "^$best " <<<"$releases"
}

# The Ruby project publishes only source code.
ruby_official_install() {
  unpack_verified "$(ruby_mirror)/${2%.*}/ruby-$2.tar.gz" "${3:-}" "$1.source"
  # From Ruby 3.2 on, configure enables YJIT if it finds rustc.
  if dpkg --compare-versions "$2" ge 3.2 && ! use_debian_rustc "$1.rust" >&2; then
    echo "Cannot get rustc from Debian: Ruby $2 will not have YJIT"
  fi
  echo "Compiling Ruby $2, which takes a few minutes in the first build"
  cd "$1.source"
  {
    ./configure --prefix="$place" --disable-install-doc --enable-shared --with-rpath="$place/lib"
    make -j"$(nproc)"
    make install DESTDIR="$1.staging"
  } >&2
  # Before Ruby 3.1, this extension does not compile with OpenSSL 3, and make succeeds without it.
  [ -n "$(find "$1.staging" -name openssl.so)" ] || { echo "Ruby $2 does not support the stack's OpenSSL" >&2; return 1; }
  mv "$1.staging$place" "$1"
}

# Puts Debian's Rust compiler on PATH. It is unpacked into a temporary directory, because only this compilation needs it.
use_debian_rustc() {
  local packages libraries=$1/usr/lib/${arch_name[multiarch]}
  debian_open "$stack_suite" || return
  mapfile -t packages < <(debian_closure /var/lib/dpkg/status rustc)
  debian_unpack "$1" "${packages[@]}"
  LD_LIBRARY_PATH=$libraries "$1/usr/bin/rustc" --version || return
  export PATH=$1/usr/bin:$PATH LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
}

ruby_conda_find() { conda_find ruby newest_of "$1"; }

# Native extensions are compiled with the stack's compiler instead of conda-forge's.
ruby_conda_install() {
  conda_install "$@"
  sed -i -E '/CONFIG\["(CC|CXX|CPP|AR|AS|LD|NM|OBJCOPY|OBJDUMP|RANLIB|STRIP|PKG_CONFIG|INSTALL|MKDIR_P|MAKEDIRS)"\]/ {
    s,"[^" ]*-conda[a-z0-9_]*-linux-gnu-,",; s,= "/[^" ]*/bin/,= ",; }' "$1"/lib/ruby/*/*/rbconfig.rb
}

# Rails loads the adapter of the URL's scheme even if it never connects, so the app must have that gem.
placeholder_database_url() {
  local gem
  for gem in pg mysql2 trilogy sqlite3; do
    grep -qs "^    $gem (" Gemfile.lock || continue
    case $gem in
      pg) break ;;
      sqlite3) echo sqlite3::memory: ;;
      *) echo "$gem://none@127.0.0.1/none" ;;
    esac
    return
  done
  echo postgres://none@127.0.0.1/none
}

precompile_assets() {
  [ -f config/application.rb ] && [ -f Rakefile ] || return 0
  [ -d app/assets ] || [ -d app/javascript ] || return 0
  step 'Precompiling assets'
  RAILS_ENV=${RAILS_ENV:-production} SECRET_KEY_BASE=${SECRET_KEY_BASE:-only-for-the-build} SECRET_KEY_BASE_DUMMY=1 \
    DATABASE_URL=${DATABASE_URL:-$(placeholder_database_url)} bundle exec rake assets:precompile ||
    fail 'rake assets:precompile failed (see above)'
  rm -rf tmp/cache
}

# The Dockerfile that Rails generates prepares the database when it starts, but the buildpack's default command does not.
check_migrations() {
  [ -f config/application.rb ] || return 0
  compgen -G 'db/migrate/*.rb' >/dev/null || compgen -G 'db/*schema.rb' >/dev/null || return 0
  ! grep -qsE '^release *:|"release"|db:(prepare|migrate)|docker-entrypoint' Procfile app.json || return 0
  echo 'No command creates or migrates the tables. To do that at each push, add this line to a file named Procfile:'
  echo '  release: bundle exec rails db:prepare'
}

# A slow download occupies one of Puma's threads. It has 5 by default, and 3 with the configuration that Rails generates.
puma_threads=12

# Active Record needs a connection for each thread, and has a pool of 5 unless the app's settings say otherwise.
has_connection_pool() { [ -f config/database.yml ] || grep -qs '^    activerecord (' Gemfile.lock; }

# Prints the start of the default command of a Rails app. The variable is not in the profile, because Sidekiq reads it too.
rails_threads() {
  if grep -qs '^[^#]*RAILS_MAX_THREADS' config/database.yml ||
    ! grep -qE '^[^#]*(rails/all|active_record/railtie)' config/application.rb; then
    echo "RAILS_MAX_THREADS=\${RAILS_MAX_THREADS:-$puma_threads} "
  fi
}

# Prints the profile's line that loads flynn_puma.rb. RUBYOPT cannot have a path with spaces.
extend_puma_timeout() {
  grep -qsw puma Gemfile.lock Procfile && [[ $build != *[[:space:]]* ]] || return 0
  install -D -m 644 "$packs/02-ruby/lib/flynn_puma.rb" .flynn/ruby/flynn_puma.rb
  echo "export RUBYOPT=\"-r$build/.flynn/ruby/flynn_puma.rb\${RUBYOPT:+ \$RUBYOPT}\""
}

write_profile() {
  mkdir -p .profile.d
  cat >.profile.d/ruby.sh <<PROFILE
export PATH="$ruby_bin:$build/bin:\$PATH" BUNDLE_PATH="$build/vendor/bundle" BUNDLE_VERSION=system
export BUNDLE_WITHOUT="\${BUNDLE_WITHOUT:-development:test}" BUNDLE_APP_CONFIG=/tmp/.bundle
export RACK_ENV="\${RACK_ENV:-production}" RAILS_ENV="\${RAILS_ENV:-production}"
export RAILS_SERVE_STATIC_FILES="\${RAILS_SERVE_STATIC_FILES:-enabled}" RAILS_LOG_TO_STDOUT="\${RAILS_LOG_TO_STDOUT:-enabled}"
PROFILE
  remove_node_concurrency_profile
  extend_puma_timeout >>.profile.d/ruby.sh
  if ! has_connection_pool; then
    echo "export PUMA_MAX_THREADS=\"\${PUMA_MAX_THREADS:-\${MAX_THREADS:-$puma_threads}}\"" >>.profile.d/ruby.sh
  fi
  # Thruster listens on port 80 by default, and passes 3000 to the server as its PORT. A command may use that port itself.
  if [[ $(web_command .) = *thrust* && $(web_command .) != *'$'?('{')PORT* ]]; then
    echo '[ "${PORT:-3000}" = 3000 ] || export HTTP_PORT="${HTTP_PORT:-$PORT}"' >>.profile.d/ruby.sh
  fi
}
