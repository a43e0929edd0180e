# shellcheck shell=bash
# The steps of building a PHP app, sourced by bin/compile and bin/release.

# Debian's Composer would start the stack's PHP, and it uses functions that later versions deprecate.
composer() { php -d error_reporting='E_ALL & ~E_DEPRECATED' -d memory_limit=-1 -d include_path=.:/usr/share/php /usr/bin/composer "$@"; }

run_compile_script() {
  jq -e '.scripts.compile' composer.json >/dev/null 2>&1 || return 0
  step 'Running the compile script of composer.json'
  composer run-script --no-dev --no-interaction compile || fail 'the compile script failed (see above)'
}

# Laravel writes below storage/, which repositories often omit.
prepare_framework() {
  if [ -f artisan ]; then
    mkdir -p storage/framework/{cache/data,sessions,views} storage/logs bootstrap/cache
  fi
}

# Prints the part of the profile that turns off the debug pages of Laravel, Symfony and CakePHP. A real variable overrides
# the files that their generators write, such as .env.
debug_profile() {
  if [[ -f artisan || -f bin/console ]]; then echo 'export APP_DEBUG="${APP_DEBUG:-0}"'; fi
  if [ -f bin/cake.php ]; then echo 'export DEBUG="${DEBUG:-0}"'; fi
}

document_root() {
  local directory
  for directory in public web; do
    if [ -f "$directory/index.php" ]; then echo "$directory"; return; fi
  done
}

htaccess_files() {
  find "$1" \( -path ./vendor -o -name node_modules -o -name .apt \) -prune -o -name .htaccess -type f -print | sed 's,^\./,,' | sort
}

# Names the rules that will not apply. The builder reports those that restrict access.
check_htaccess() {
  local command root file
  command=$(web_command .)
  root=${command##* }
  [[ $command = *\ * && -d $root ]] || root=$(document_root)
  while IFS= read -r file; do
    if [[ -n $command && $command != *heroku-php-apache2* ]]; then
      warn "Ignoring $file, because only heroku-php-apache2 reads it"
      continue
    fi
    if grep -qiE '^[[:space:]]*RewriteCond[[:space:]]+"?%\{(HTTPS|SERVER_PORT|REQUEST_SCHEME)\}' "$file" && ! grep -qi X-Forwarded-Proto "$file"; then
      warn "A redirect to HTTPS in $file would loop, because TLS ends at the router: use RewriteCond %{HTTP:X-Forwarded-Proto} !https"
    fi
    if grep -qE '^[[:space:]]*php_(admin_)?(value|flag)' "$file"; then
      warn "Ignoring php_value and php_flag in $file: put these settings in a file named .user.ini"
    fi
  done < <(htaccess_files "${root:-.}" | head -n 10)
}

# `heroku-php-nginx public/` and `vendor/bin/heroku-php-apache2 public/` in a Procfile work as they are.
install_servers() {
  local name bin
  bin=$(jq -r '.config["bin-dir"] // "\(.config["vendor-dir"] // "vendor")/bin"' composer.json 2>/dev/null || true)
  bin=${bin:-vendor/bin}
  mkdir -p .flynn/php .profile.d "$bin"
  cp "$here"/lib/{serve,nginx.sh,apache.sh} "$packs/lib/web-concurrency.sh" .flynn/php/
  remove_node_concurrency_profile
  document_root >.flynn/php/root
  for name in heroku-php-nginx heroku-php-apache2; do
    ln -sfn serve ".flynn/php/$name"
    ln -sfn "$build/.flynn/php/$name" "$bin/$name"
  done
  {
    echo "export PATH=\"$build/.flynn/php:${php_path:+$php_path:}$build/$bin:\$PATH\""
    echo "export PHP_INI_SCAN_DIR=\"$php_ini_path\${PHP_INI_SCAN_DIR:+:\${PHP_INI_SCAN_DIR#:}}\""
    [ -z "$php_libraries" ] || echo "export LD_LIBRARY_PATH=\"$php_libraries\${LD_LIBRARY_PATH:+:\$LD_LIBRARY_PATH}\""
    debug_profile
  } >.profile.d/php.sh
  [ -z "${FLYNN_EXPORT:-}" ] || cp .profile.d/php.sh "$FLYNN_EXPORT"
  [ -z "$(document_root)" ] || echo "Document root: $(document_root)"
}
