# shellcheck shell=bash
# Installs the Composer packages as a layer. The autoloader and the scripts depend on the app's code, so they follow in
# every build. Sourced by bin/compile, in the app's directory.

install_packages() {
  local command=install reason
  if [ ! -f composer.json ]; then
    echo 'Skipped: there is no composer.json'
    return 0
  elif [ ! -s composer.json ] || [ "$(jq length composer.json)" = 0 ]; then
    echo 'Skipped: composer.json lists no packages'
    return 0
  fi
  export COMPOSER_HOME=$TMPDIR/composer COMPOSER_CACHE_DIR=$TMPDIR/composer-cache COMPOSER_ALLOW_SUPERUSER=1 COMPOSER_NO_AUDIT=1
  # Earlier versions kept downloads here.
  rm -rf "$cache/composer"
  if [ -n "${COMPOSER_GITHUB_OAUTH_TOKEN:-}" ]; then
    mkdir -p "$COMPOSER_HOME"
    jq -n '{"github-oauth": {"github.com": env.COMPOSER_GITHUB_OAUTH_TOKEN}}' >"$COMPOSER_HOME/auth.json"
  fi
  advise_on_composer
  if [ ! -f composer.lock ] && [ -f vendor/autoload.php ]; then
    echo 'Using the committed vendor directory, because there is no composer.lock'
    return 0
  fi
  [ -f composer.lock ] || command=update
  reason=$(why_install_at_once "$command")
  if [ -n "$reason" ]; then
    explain_reinstall "$reason"
    COMPOSER_CACHE_DIR=$downloads/composer install_layer composer '' download_packages "$command" --optimize-autoloader
    return
  fi
  COMPOSER_CACHE_DIR=$downloads/composer install_layer composer "$(packages_key)" download_packages "$command" --no-scripts --no-plugins --no-autoloader
  forget_key
  if [ "$command" = install ]; then
    run_composer install --optimize-autoloader
  else
    composer dump-autoload --no-dev --no-interaction --optimize || fail 'Composer failed (see above)'
  fi
}

run_composer() { composer "$@" --no-dev --no-interaction --no-progress --prefer-dist || fail 'Composer failed (see above)'; }

download_packages() {
  local files
  mapfile -t files < <(local_locations)
  discard_stale_downloads "$(layer_key '' "${files[@]}")" composer
  run_composer "$@"
}

# Usage: why_install_at_once install|update. Prints what takes part in the installation itself, if anything does.
why_install_at_once() {
  local script plugin
  script=$(jq -r --arg command "$1" 'first(.scripts | objects | keys[] | select(
    test("^(pre-\($command)-cmd|(pre|post)-(package-install|file-download)|pre-(operations-exec|pool-create|command-run)|init|command)$")
    or ($command == "update" and . == "post-update-cmd")))' composer.json)
  if [ "$1" = install ]; then
    # These plugins act only on updates, or after the packages are in place.
    plugin=$(jq -r 'first(.packages[]? | select(.type | IN("composer-plugin", "composer-installer")) | .name |
      select(IN("symfony/flex", "symfony/runtime", "php-http/discovery") | not)) | @json' composer.lock 2>/dev/null) || true
  else
    plugin=$(jq -r 'first(.config | objects | .["allow-plugins"] | if . == true then "*" else objects | to_entries[] | select(.value).key end) | @json' composer.json)
  fi
  if [ -n "${COMPOSER:-}" ]; then
    echo 'COMPOSER is set'
  elif [ -n "$script" ]; then
    echo "the script $script may change the result"
  elif [ -n "$plugin" ]; then
    echo "the plugin $plugin may change the result"
  fi
}

# Prints the locations of packages that are not URLs of a server.
local_locations() {
  local urls='.. | objects | .url | strings | select(test("^(https?|ssh|git|svn)://|^[^/]+@[^/]+:") | not)'
  if [ -f composer.lock ]; then
    jq -r ".packages[]? | (.dist, .source) | $urls" composer.lock
  else
    jq -r ".repositories | $urls" composer.json
  fi 2>/dev/null
}

# Prints a setting or variable that is not known to leave the installer's inputs as they are.
unknown_setting() {
  local known='allow-plugins|audit|autoloader-suffix|apcu-autoloader|bin-(dir|compat)|bump-after-update|cache-.*|ca(file|path)|lock'
  known+='|classmap-authoritative|discard-changes|disable-tls|(github|gitlab|bitbucket|forgejo)-.*|http-basic|bearer|htaccess-protect'
  known+='|notify-on-install|optimize-autoloader|platform(-check)?|preferred-install|prepend-autoloader|process-timeout|secure-http'
  known+='|sort-packages|store-auths|use-(github-api|include-path)|vendor-dir|allow-superuser|auth|disable-xdebug-warn|fund|home'
  known+='|ignore-platform-reqs?|ipresolve|max-parallel-.*|memory-limit|no-(audit|dev|interaction|security-blocking)|root-version'
  jq -r --arg known "^($known)\$" '
    first((.config | objects | keys[]), (env | keys[] | select(startswith("COMPOSER_"))) |
      select(ltrimstr("COMPOSER_") | ascii_downcase | gsub("_"; "-") | test($known) | not)) | @json' composer.json
}

# Prints the key of the packages' layer, or nothing if it must not be reused.
packages_key() {
  local locations location files=() resolved=locked vendor setting
  vendor=${COMPOSER_VENDOR_DIR:-$(jq -r '.config["vendor-dir"]? // "vendor"' composer.json)}
  setting=$(unknown_setting) || return 0
  # Composer reports an invalid lock file.
  locations=$(local_locations) || return 0
  [ -z "$locations" ] || mapfile -t files <<<"$locations"
  if [ -d "$vendor/composer" ]; then
    explain_reinstall 'the vendor directory is committed'
    return
  elif [ -n "$setting" ]; then
    explain_reinstall "the setting $setting may refer to other files"
    return
  elif [ ! -f composer.lock ]; then
    resolved=$(today)
    if jq -e 'any((.require | objects | .[]), .["minimum-stability"]; tostring | test("dev"; "i"))' composer.json >/dev/null; then
      explain_reinstall 'composer.json allows branches, and there is no composer.lock'
      return
    fi
  fi
  for location in "${files[@]}"; do
    # Without a lock file, a file may be a repository that lists other files.
    [ ! -f "$location" ] || [ ! -f composer.lock ] || continue
    explain_reinstall 'the project has local packages'
    return
  done
  layer_key "$resolved" composer.json composer.lock auth.json "${files[@]}"
}

advise_on_composer() {
  jq -e .require.php composer.json >/dev/null ||
    advise_if 'your php version' "PHP $minor was chosen by default. To use another version, set require.php in composer.json."
  [ -f composer.lock ] ||
    advise_if 'ext-.* missing from your system' 'A package needs an extension: commit composer.lock, or add it to "require" in composer.json.'
}
