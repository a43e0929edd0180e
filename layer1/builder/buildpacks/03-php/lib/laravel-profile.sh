# shellcheck shell=bash
# Part of a Laravel app's profile: sends its log to the job's output, and points it to the attached database. Real
# variables override .env in Laravel, so whatever the app's files assign counts as set. $flynn_app is the app's directory.

# Prints the path of the .env file that Laravel loads.
flynn_dotenv() {
  if [ -f "$flynn_app/.env.${APP_ENV:-}" ]; then echo "$flynn_app/.env.$APP_ENV"; else echo "$flynn_app/.env"; fi
}

# Usage: flynn_is_set NAME…. Whether the app sets one of the variables.
flynn_is_set() {
  local name
  for name; do
    [ -z "${!name+set}" ] || return 0
    ! grep -qsE "^([^#]*[^#A-Za-z0-9_])?$name *=" "$(flynn_dotenv)" "$flynn_app"/{Procfile,.profile,.profile.d/*} || return 0
  done
  return 1
}

# Usage: flynn_value NAME. Prints the value from the environment, or else from .env.
flynn_value() {
  if [ -n "${!1+set}" ]; then
    echo "${!1}"
  elif [ -f "$(flynn_dotenv)" ]; then
    sed -nE "s/^ *(export +)?$1 *= *[\"']?([A-Za-z0-9_-]*).*/\2/p" "$(flynn_dotenv)" | tail -n 1
  fi
}

# Usage: flynn_default NAME VALUE
flynn_default() { flynn_is_set "$1" || export "$1=$2"; }

# Whether the app has chosen a database itself.
flynn_has_own_database() {
  local config=$flynn_app/config/database.php sqlite=$flynn_app/database/database.sqlite
  ! flynn_is_set DB_URL DB_HOST DB_SOCKET DB_DATABASE || return 0
  [ ! -f "$config" ] || grep -qE "default. *=> *env\(.DB_CONNECTION" "$config" || return 0
  ! flynn_is_set DB_CONNECTION && [[ -e $sqlite || -L $sqlite ]]
}

flynn_use_database() {
  local connection url
  ! flynn_has_own_database || return 0
  connection=$(flynn_value DB_CONNECTION)
  [ -n "$connection" ] || ! flynn_is_set DB_CONNECTION || return 0
  for url in "${DATABASE_URL:-}" "${POSTGRES_URL:-}" "${MYSQL_URL:-}"; do
    case $connection:${url%%://*} in
      :postgres | :postgresql | pgsql:postgres | pgsql:postgresql) connection=pgsql ;;
      :mysql | mysql:mysql) connection=mysql ;;
      # The URL's scheme overrides the connection's driver.
      mariadb:mysql) url=mariadb://${url#*://} ;;
      *) continue ;;
    esac
    flynn_default DB_CONNECTION "$connection"
    flynn_default DB_URL "$url"
    return
  done
}

flynn_use_database
if ! flynn_is_set LOG_STACK && { [ ! -f "$flynn_app/config/logging.php" ] || grep -q stderr "$flynn_app/config/logging.php"; }; then
  flynn_default LOG_CHANNEL stderr
fi
