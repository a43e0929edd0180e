# shellcheck shell=bash
# The steps of building a PHP app, sourced by bin/compile.

install_packages() {
  local flags=(--no-dev --no-interaction --no-progress --prefer-dist --optimize-autoloader)
  if [ ! -f composer.json ] || [ "$(jq -r 'length' composer.json 2>/dev/null)" = 0 ]; then
    echo 'Skipped: composer.json is missing or empty'
    return 0
  fi
  jq -e 'type == "object"' composer.json >/dev/null 2>&1 || fail 'composer.json is not a JSON object'
  export COMPOSER_HOME=$TMPDIR/composer COMPOSER_CACHE_DIR=$cache/composer COMPOSER_ALLOW_SUPERUSER=1 COMPOSER_NO_AUDIT=1
  if [ -f composer.lock ]; then
    composer install "${flags[@]}" || explain_composer
  elif [ -f vendor/autoload.php ]; then
    echo 'Using the committed vendor directory, because there is no composer.lock'
  else
    composer update "${flags[@]}" || explain_composer
  fi
}

explain_composer() {
  local requested
  requested=$(jq -r '.require.php // empty' composer.json)
  fail 'Composer failed (see above)' \
    "This platform has PHP $(php -r 'echo PHP_VERSION;')${requested:+, the project requires $requested}"
}

# Laravel writes below storage/, which repositories often omit.
prepare_framework() {
  if [ -f artisan ]; then
    mkdir -p storage/framework/{cache/data,sessions,views} storage/logs bootstrap/cache
  fi
}

document_root() {
  local directory
  for directory in public web; do
    if [ -f "$directory/index.php" ]; then echo "$directory"; return; fi
  done
}

# `heroku-php-nginx public/` and `heroku-php-apache2 public/` in a Procfile work as they are.
install_servers() {
  local name directory
  mkdir -p .flynn/php .profile.d
  cp "$(dirname "${BASH_SOURCE[0]}")/serve" .flynn/php/serve
  document_root >.flynn/php/root
  for name in heroku-php-nginx heroku-php-apache2; do
    ln -sfn serve ".flynn/php/$name"
    for directory in vendor/bin; do
      [ ! -d "$directory" ] || [ -e "$directory/$name" ] || ln -s ../../.flynn/php/serve "$directory/$name"
    done
  done
  echo 'export PATH="/app/.flynn/php:/app/vendor/bin:$PATH"' >.profile.d/php.sh
  [ -z "$(document_root)" ] || echo "Document root: $(document_root)"
}
