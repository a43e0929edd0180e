# shellcheck shell=bash
# The defaults of a Laravel app, and warnings about what it lacks. Sourced by bin/compile.

# The build needs them too, because a script may cache the configuration.
use_laravel_defaults() {
  [ -f artisan ] || return 0
  flynn_app=$build
  # shellcheck source=laravel-profile.sh
  . "$here/lib/laravel-profile.sh"
}

write_laravel_profile() {
  [ -f artisan ] || return 0
  mkdir -p .profile.d
  {
    printf 'flynn_app=%q\n' "$build"
    cat "$here/lib/laravel-profile.sh"
    echo 'unset flynn_app flynn_{dotenv,is_set,value,default,has_own_database,use_database}'
  } >.profile.d/laravel.sh
}

# Usage: laravel_driver VARIABLE FILE. Prints the driver that the variable or the configuration file selects.
laravel_driver() {
  if flynn_is_set "$1"; then
    flynn_value "$1"
  elif [ -f "$2" ]; then
    sed -nE "s/.*env\(.$1., *.([a-z]+).*/\1/p" "$2" | head -n 1
  elif [ -f bootstrap/providers.php ]; then
    # From Laravel 11 on, the framework has a default for each file.
    echo database
  fi
}

# Sessions, the cache and the queue use the database by default, so every page fails without its tables.
check_laravel() {
  [ -f artisan ] || return 0
  local drivers
  drivers=$(
    laravel_driver SESSION_DRIVER config/session.php
    laravel_driver CACHE_STORE config/cache.php
    laravel_driver QUEUE_CONNECTION config/queue.php
  )
  [[ $drivers != *database* ]] || check_laravel_database
  if [[ $drivers = *redis* && $(laravel_driver REDIS_CLIENT config/database.php) != predis ]] && ! php -r 'exit((int) !extension_loaded("redis"));'; then
    warn 'Laravel uses Redis, but its extension is not installed: add "ext-redis": "*" to "require" in composer.json'
  fi
}

check_laravel_database() {
  local uses="Laravel's sessions, cache or queue use the database"
  # A build script may have written .env since the defaults were derived.
  [ -f "$env_dir/DB_CONNECTION" ] || unset DB_CONNECTION
  [ -f "$env_dir/DB_URL" ] || unset DB_URL
  flynn_use_database
  if [ -n "${DB_URL:-}" ]; then
    [ -f "$env_dir/DB_URL" ] || echo "Setting DB_CONNECTION and DB_URL to the app's $(flynn_value DB_CONNECTION) database"
  elif ! flynn_has_own_database && ! keeps_sqlite && [[ $(web_command .) != *migrate* ]]; then
    case $(flynn_value DB_CONNECTION) in
      mysql | mariadb) warn "$uses, but the app has none. To add one: flynn resource add mysql" ;;
      sqlite) warn "$uses, but DB_CONNECTION is sqlite and its file does not exist. Unset DB_CONNECTION, and run: flynn resource add postgres" ;;
      *) warn "$uses, but the app has none. To add one: flynn resource add postgres" ;;
    esac
  fi
  [ -f database/database.sqlite ] || grep -qsE '^release *:|"release"|migrate' Procfile app.json ||
    warn "$uses, but no command creates their tables. Add this line to a file named Procfile:" \
      '  release: php artisan migrate --force'
}
