#!/usr/bin/env bash
# The defaults and advice for Rails and Laravel, and the versions that version managers select for Ruby and PHP.
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"
unset DATABASE_URL POSTGRES_URL MYSQL_URL

postgres=postgres://u:p@db/a
mysql=mysql://u:p@db/b

laravel() { value 03-php ". \"\$here/lib/laravel.sh\"; env_dir=\$TMPDIR/env; $1"; }

# Usage: laravel_job [VARIABLE=VALUE…]. Prints DB_CONNECTION, DB_URL and LOG_CHANNEL as a job has them.
laravel_job() {
  touch artisan
  laravel write_laravel_profile
  env -i "PATH=$PATH" "$@" bash -c '[ ! -f .profile.d/laravel.sh ] || . .profile.d/laravel.sh; echo "$DB_CONNECTION,$DB_URL,$LOG_CHANNEL"'
}

test_laravel_uses_the_attached_database() {
  same "$(laravel_job)" ,,stderr
  same "$(laravel_job DATABASE_URL=$postgres MYSQL_URL=$mysql)" "pgsql,$postgres,stderr"
  same "$(laravel_job DATABASE_URL=mongodb://db MYSQL_URL=$mysql)" "mysql,$mysql,stderr"
  same "$(laravel_job DATABASE_URL=$postgres MYSQL_URL=$mysql DB_CONNECTION=mariadb)" mariadb,mariadb://u:p@db/b,stderr
  put .env 'DB_CONNECTION="pgsql"' '# DB_HOST=127.0.0.1' 'OLD_DB_HOST=a'
  same "$(laravel_job DATABASE_URL=$mysql POSTGRES_URL=$postgres)" ",$postgres,stderr"
}

test_laravel_keeps_the_variables_of_the_app() {
  same "$(laravel_job DATABASE_URL=$postgres DB_HOST=own LOG_CHANNEL=daily)" ,,daily
  same "$(laravel_job DATABASE_URL=$postgres DB_CONNECTION=sqlite LOG_STACK=slack)" sqlite,,
  same "$(laravel_job DATABASE_URL=$postgres DB_URL=own LOG_CHANNEL=)" ,own,
  put .env.staging $'DB_CONNECTION=sqlite\r' $'LOG_CHANNEL=stack\r'
  same "$(laravel_job DATABASE_URL=$postgres APP_ENV=staging)" ,,
  put .profile 'export DB_HOST=$PGHOST'
  same "$(laravel_job DATABASE_URL=$postgres)" ,,stderr
}

test_laravel_keeps_its_database_and_configuration() {
  put database/database.sqlite ''
  same "$(laravel_job DATABASE_URL=$postgres)" ,,stderr
  same "$(laravel_job DATABASE_URL=$postgres DB_CONNECTION=pgsql)" "pgsql,$postgres,stderr"
  rm database/database.sqlite
  put config/database.php "'default' => 'sqlite',"
  put config/logging.php "'default' => env('LOG_CHANNEL', 'stack'),"
  same "$(laravel_job DATABASE_URL=$postgres)" ,,
}

test_laravel_is_told_what_it_lacks() {
  touch artisan
  put config/session.php "'driver' => env('SESSION_DRIVER', 'database'),"
  check='use_laravel_defaults; check_laravel'
  contains "$(laravel "$check")" 'flynn resource add postgres'
  contains "$(DATABASE_URL=$postgres laravel "$check")" 'release: php artisan migrate --force'
  same "$(SESSION_DRIVER=cookie laravel "$check")" ''
  put Procfile 'release: php artisan migrate --force'
  same "$(DATABASE_URL=$postgres laravel "$check")" "Setting DB_CONNECTION and DB_URL to the app's pgsql database"
  contains "$(DATABASE_URL=$postgres laravel "use_laravel_defaults; echo DB_CONNECTION=sqlite >.env; check_laravel")" 'Unset DB_CONNECTION'
  contains "$(SESSION_DRIVER=redis laravel "php() { false; }; $check")" '"ext-redis": "*"'
  same "$(SESSION_DRIVER=redis REDIS_CLIENT=predis laravel "php() { false; }; $check")" ''
}

test_php_prefers_the_version_managers_release() {
  # Like Composer's files, this allows 8.3 and later.
  choose='requirements() { shift; printf "%s\n" "$@" | grep -m 1 "^8\.[3-9]"; }; choose_minor 8.4'
  same "$(value 03-php "$choose")" 8.4
  put .tool-versions 'php 8.3.12'
  same "$(value 03-php "$choose")" 8.3
  put .tool-versions 'php 8'
  same "$(value 03-php "$choose")" 8.4
  put .tool-versions 'php 8.1'
  contains "$(value 03-php "$choose")" $'excludes it\n8.4'
}

test_ruby_reads_version_managers_last() {
  put Gemfile ''
  put mise.toml '[tools]' 'ruby = "3.4"'
  same "$(value 02-ruby 'echo "$(requested_ruby)"')" 3.4
  put .ruby-version ruby-3.2.9
  same "$(value 02-ruby 'echo "$(requested_ruby)"')" 3.2.9
}

test_only_platforms_count_as_platforms() {
  put Gemfile.lock PLATFORMS '  arm64-darwin' '  x86_64-linux-musl' DEPENDENCIES '  ruby-vips' 'RUBY VERSION' '  ruby 4.0.0'
  same "$(in_pack 02-ruby lock_has_platform)" 'status 1'
  for platform in ruby x86_64-linux $'x86_64-linux-gnu\r'; do
    put Gemfile.lock PLATFORMS "  $platform"
    same "$(in_pack 02-ruby lock_has_platform)" 'status 0'
  done
}

test_rails_advice_and_placeholder_follow_the_adapter() {
  put config/application.rb ''
  put Gemfile.lock '    sqlite3 (2.7.0)'
  same "$(value 02-ruby placeholder_database_url)" sqlite3::memory:
  same "$(value 02-ruby check_migrations)" ''
  put db/queue_schema.rb ''
  contains "$(value 02-ruby check_migrations)" 'release: bundle exec rails db:prepare'
  put Gemfile.lock '    sqlite3 (2.7.0)' '    trilogy (2.9.0)'
  same "$(value 02-ruby placeholder_database_url)" trilogy://none@127.0.0.1/none
  contains "$(value 02-ruby check_migrations)" 'release: bundle exec rails db:prepare'
  put Procfile 'release: bin/release'
  same "$(value 02-ruby check_migrations)" ''
}

test_thruster_listens_on_the_jobs_port() {
  put Procfile 'web: bin/thrust bin/rails server'
  value 02-ruby 'ruby_bin=/usr/bin; write_profile'
  port() { env "$@" bash -c '. .profile.d/ruby.sh; echo "${HTTP_PORT:-}"'; }
  same "$(port PORT=8080)" 8080
  same "$(port PORT=8080 HTTP_PORT=81)" 81
  same "$(port PORT=3000)" ''
  put Procfile 'web: bin/thrust bin/rails server -p ${PORT:-3000}'
  value 02-ruby 'ruby_bin=/usr/bin; write_profile'
  same "$(port PORT=8080)" ''
}

ruby_key() { value 02-ruby "$print_key; install_gems"; }

test_the_key_covers_the_gems() {
  put Gemfile 'ruby file: ".ruby-version"' 'gem "bootsnap", require: false # not `path: "x"`' 'eval_gemfile "gems/web.rb"'
  put gems/web.rb "eval_gemfile('more.rb')"
  put gems/more.rb 'gem "puma", github: "puma/puma"'
  put Gemfile.lock PLATFORMS '  x86_64-linux'
  put .apt/usr/lib/libvips.so old
  check_keys ruby_key <<'CASES'
same|put app.rb ''
same|export DAY=tomorrow
other|echo >>Gemfile
other|echo >>Gemfile.lock
other|echo >>gems/more.rb
other|put .ruby-version 3.3
other|put vendor/cache/a-1.gem ''
other|put .apt/usr/lib/libvips.so new
local gems|echo gemspec >>Gemfile
local gems|echo 'gem "a", :path => "a"' >>gems/more.rb
local gems|printf 'PATH\n  remote: a\n' >>Gemfile.lock
other files|echo 'Dir["plugins/*"].each { |name| gem name }' >>Gemfile
other files|echo 'require_relative "versions"' >>Gemfile
other files|echo 'eval_gemfile "#{name}.rb"' >>Gemfile
other files|echo 'plugin "bootboot"' >>Gemfile
from Git|rm Gemfile.lock
vendor/bundle|mkdir -p vendor/bundle
other|printf '%s\n' 'git_source(:github) { |repo| "https://github.com/#{repo}.git" }' 'gem "tzinfo-data", platforms: %i[ windows jruby ]' >>Gemfile
other|printf '%s\n' 'version = ENV.fetch("RAILS", "~> 8.0")' 'group :development, :test do' 'gem "rails", version, :require => nil' end >>Gemfile
other files|echo 'gem "a", open("VERSION").read' >>Gemfile
other files|echo 'gem "a", "#{Kernel.open("VERSION").read}"' >>Gemfile
other files|echo 'gem "a", "path" => "a"' >>Gemfile
other files|echo 'x = require "./versions"' >>Gemfile
gems.rb|put gems.rb ''
same|export BUNDLE_GEMS__EXAMPLE__COM=user:password BUNDLE_BUILD__NOKOGIRI=--use-system-libraries RUBYOPT=--yjit
BUNDLE_LOCAL__PUMA|export BUNDLE_LOCAL__PUMA=vendor/puma
RUBYOPT|export RUBYOPT=-r./setup
BUNDLE_GEMFILE|export BUNDLE_GEMFILE=Gemfile.next
CASES
  rm Gemfile.lock
  put gems/more.rb 'gem "puma"'
  check_keys ruby_key <<<'other|export DAY=tomorrow'
}

test_a_changed_vendored_gem_is_not_taken_from_the_previous_install() {
  # Like Bundler, it leaves an installed gem alone.
  # shellcheck disable=SC2016
  local install='bundle() { mkdir -p vendor/bundle; cp -n vendor/cache/a-1.gem vendor/bundle/ || true; }
    install_gems; cat vendor/bundle/a-1.gem; rm -r vendor/bundle'
  put Gemfile 'gem "a"'
  put vendor/cache/a-1.gem old
  same "$(value 02-ruby "$install")" old
  put vendor/cache/a-1.gem new
  same "$(value 02-ruby "$install")" new
}

php_key() { value 03-php "$print_key; advise_on_composer() { :; }; install_packages"; }

# Usage: edit_json FILE FILTER
edit_json() { put "$1" "$(jq "$2" "$1")"; }

test_the_key_covers_composers_packages() {
  put composer.json '{"require": {"a/a": "^1"}, "scripts": {"post-autoload-dump": "a", "post-install-cmd": "b"}}'
  check_keys php_key <<'CASES'
other|export DAY=tomorrow
branches|edit_json composer.json '.require["b/b"] = "dev-main"'
local packages|edit_json composer.json '.repositories = [{type: "path", url: "packages/*"}]'
local packages|put packages.json '{}'; edit_json composer.json '.repositories = [{type: "composer", url: "packages.json"}]'
plugin "b/b"|edit_json composer.json '.config["allow-plugins"] = {"a/a": false, "b/b": true}'
post-update-cmd|edit_json composer.json '.scripts["post-update-cmd"] = "a"'
CASES
  put composer.lock '{"packages": [{"name": "a/a", "dist": {"url": "a.zip"}}, {"name": "b/b", "source": {"url": "git@example.com:b"}},' \
    '{"name": "symfony/flex", "type": "composer-plugin", "dist": {"url": "https://example.com/flex.zip"}}],' \
    '"packages-dev": [{"name": "c/c", "type": "composer-plugin"}]}'
  put a.zip ''
  check_keys php_key <<'CASES'
same|put src/A.php ''
same|export DAY=tomorrow
other|echo >>composer.json
other|echo >>composer.lock
other|echo >>a.zip
other|put auth.json '{}'
local packages|mkdir a; edit_json composer.lock '.packages[0].dist.url = "a"'
composer-patches|edit_json composer.lock '.packages += [{name: "cweagans/composer-patches", type: "composer-plugin"}]'
pre-install-cmd|edit_json composer.json '.scripts["pre-install-cmd"] = "a"'
post-package-install|edit_json composer.json '.scripts["post-package-install"] = "a"'
committed|put vendor/composer/installed.json ''
"new-setting"|edit_json composer.json '.config["new-setting"] = "a"'
"COMPOSER_NEW"|export COMPOSER_NEW=a
COMPOSER is set|export COMPOSER=other.json
CASES
}

test_restored_packages_get_their_autoloader_without_the_deploy_key() {
  put composer.json '{"require": {"php": "*"}}'
  put composer.lock '{}'
  contains "$(value 03-php 'request() { echo restored; }; forget_key() { echo forgotten; }; composer() { echo "$1 $2"; }
    install_packages')" $'forgotten\ninstall --optimize-autoloader'
}

run_tests "$@"
