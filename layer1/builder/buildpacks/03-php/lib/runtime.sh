# shellcheck shell=bash
# Installs the PHP version and the extensions that the project requires. Sourced by bin/compile.
#
# The stack has one version. php.net publishes no Linux binaries and refers to packages.sury.org, the repository of
# Debian's PHP maintainer, which has all versions with their extensions.

# After the stack's version, the minor versions in order of preference.
php_minors=(8.5 8.3 8.2 8.6 8.7 9.0 8.1 8.0 7.4)
# The packages of the stack's PHP, which other versions get too. OPcache is built in from 8.5 on.
php_packages=(cli fpm common opcache readline bcmath curl gd intl mbstring mysql pgsql sqlite3 xml zip)

requirements() { /usr/bin/php -n "$here/lib/requirements.php" "$@"; }

# Usage: choose_minor STACK_VERSION. Among the versions that Composer's files allow, a version manager's is preferred.
choose_minor() {
  local declared minor preferred=()
  declared=$(tool_version php) || exit
  for minor in "$1" "${php_minors[@]}"; do
    [[ $minor != "$declared".* && $declared. != "$minor".* ]] || preferred+=("$minor")
  done
  minor=$(requirements version "${preferred[@]}" "$1" "${php_minors[@]}") || exit
  if [[ -n $declared && -n $minor && " ${preferred[*]} " != *" $minor "* ]]; then
    warn "Ignoring php $declared in the version manager's file: it is not available, or composer.json or a locked package excludes it"
  fi
  echo "$minor"
}

choose_php() {
  local own requested
  own=$(/usr/bin/php -n -r 'echo PHP_MAJOR_VERSION, ".", PHP_MINOR_VERSION;')
  requested=$(jq -r '.require.php? // empty' composer.json 2>/dev/null || true)
  minor=$(choose_minor "$own")
  [ -n "$minor" ] || fail "PHP $requested is not available: this buildpack installs 7.4 and later. Change require.php in composer.json."
  # An empty entry stands for the stack's configuration.
  php_path='' php_ini_path='' php_libraries='' php_origin=stack
  if [ "$minor" != "$own" ]; then
    provide --hint "change require.php in composer.json; $own is preinstalled" used php PHP "$minor" \
      "php_sury:$(host_of "$(sury_mirror)")" php_debian:Debian php_conda:conda-forge
    php_origin=${place##*-} php_path=$place/bin php_ini_path=$place/conf.d
    export PATH=$php_path:$PATH
    use_php_libraries "$place"
    [ "$php_origin" != conda ] || warn "conda-forge's PHP has fewer extensions (no gd or MySQL), and uses php-cgi instead of php-fpm"
  fi
  mkdir -p .flynn/php/conf.d
  cp "$here/lib/flynn.ini" .flynn/php/conf.d/00-flynn.ini
  add_ini_directory "$build/.flynn/php/conf.d"
  echo "PHP $(php -r 'echo PHP_VERSION;')${requested:+ (requested: $requested)}"
}

add_ini_directory() {
  php_ini_path+=:$1
  export PHP_INI_SCAN_DIR=$php_ini_path
}

use_php_libraries() {
  [ -d "$1/libraries" ] || return 0
  php_libraries+=${php_libraries:+:}$1/libraries
  export LD_LIBRARY_PATH=$1/libraries:$1/build-libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
}

loaded_extensions() { php -r 'echo strtolower(strtr(implode("\n", get_loaded_extensions()), " ", "-")), "\n";'; }

install_extensions() {
  local missing label=Debian
  if [ -d .apt ]; then
    write_extension_inis "$build/.apt" "$build/.apt" .flynn/php/conf.d "$(loaded_extensions)"
  fi
  mapfile -t missing < <(requirements extensions | grep -vxFf <(loaded_extensions) | sort)
  [ "${#missing[@]}" -gt 0 ] || return 0
  if [ -n "${COMPOSER_IGNORE_PLATFORM_REQS:-}${COMPOSER_IGNORE_PLATFORM_REQ:-}" ]; then
    warn "Not installing the extensions ${missing[*]}, because COMPOSER_IGNORE_PLATFORM_REQS or COMPOSER_IGNORE_PLATFORM_REQ is set"
    return
  fi
  step "Installing extensions: ${missing[*]}"
  [ "$php_origin" != conda ] || fail "conda-forge's PHP $minor lacks these extensions: ${missing[*]}" \
    "Push again when $(host_of "$(sury_mirror)") is reachable, or allow the preinstalled version in composer.json."
  [ "$php_origin" != sury ] || label=$(host_of "$(sury_mirror)")
  provide --key "$php_origin ${missing[*]}" used php-extensions 'PHP extensions' \
    "$minor.$(IFS=_; tr -c 'a-z0-9_\n' _ <<<"${missing[*]}" | cut -c 1-60)" "extensions_packages:$label"
  use_php_libraries "$place"
  add_ini_directory "$place/conf.d"
}

# The Debian package that contains an extension, without its prefix.
extension_package() {
  case $1 in
    pdo_odbc) echo odbc ;;
    pdo_dblib) echo sybase ;;
    pdo_firebird) echo interbase ;;
    zend-opcache) echo opcache ;;
    *) echo "${1//_/-}" ;;
  esac
}

extensions_packages_find() {
  local name package packages=()
  php_open "$php_origin"
  for name in "${missing[@]}"; do
    package=php$minor-$(extension_package "$name")
    if [ -z "$(debian_version "$package")" ]; then
      echo "there is no package $package for ext-$name: remove the requirement, or use a Dockerfile" >&2
      exit "$fatal"
    fi
    packages+=("$package")
  done
  echo "$1+$(debian_closure "$(run_image_status)" "${packages[@]}" | short_hash) ${packages[*]}"
}

extensions_packages_install() {
  php_open "$php_origin"
  unpack_php "$1" "$(loaded_extensions)" "${@:3}"
}

sury_mirror() { echo "${PHP_MIRROR:-https://packages.sury.org/php}"; }

# Opens the package archive of a source.
php_open() {
  local key=$TMPDIR/sury.gpg
  case $1 in
    stack) debian_open "$stack_suite" ;;
    debian) debian_open bookworm ;;
    sury)
      [ -s "$key" ] || download "$(sury_mirror)/apt.gpg" "$key" --connect-timeout 5 --retry 0
      debian_open "$stack_suite" "deb [signed-by=$key] $(sury_mirror) $stack_suite main" ;;
  esac
}

php_sury_find() { php_open sury; debian_version "php$1-fpm"; }

php_sury_install() { php_open sury; install_php_packages "$1"; }

php_debian_find() { [ "$1" != 8.2 ] || { php_open debian; debian_version "php$1-fpm"; }; }

php_debian_install() { php_open debian; install_php_packages "$1"; }

install_php_packages() {
  local name packages=()
  for name in "${php_packages[@]}" json; do
    [ -z "$(debian_version "php$minor-$name")" ] || packages+=("php$minor-$name")
  done
  unpack_php "$1" '' "${packages[@]}"
  mkdir "$1/bin"
  mv "$1.debs/usr/bin/php$minor" "$1/bin/php"
  mv "$1.debs/usr/sbin/php-fpm$minor" "$1/bin/php-fpm"
}

# Usage: unpack_php DIR LOADED PACKAGE…. Keeps the packages' extensions, and the libraries that jobs or builds lack.
unpack_php() {
  local for_jobs for_builds
  for_jobs=$(debian_closure "$(run_image_status)" "${@:3}")
  for_builds=$(debian_closure /var/lib/dpkg/status "${@:3}" | { grep -vxF "$for_jobs" || true; } | { grep ^lib || true; })
  mkdir -p "$1"/{conf.d,libraries,build-libraries,usr/lib}
  # shellcheck disable=SC2086 # These are lists of packages.
  {
    debian_unpack "$1.debs" $for_jobs
    [ -z "$for_builds" ] || debian_unpack "$1.build" $for_builds
  }
  move_libraries "$1.debs" "$1/libraries"
  move_libraries "$1.build" "$1/build-libraries"
  write_extension_inis "$1.debs" "$place" "$1/conf.d" "$2"
  mv "$1.debs/usr/lib/php" "$1/usr/lib/"
}

move_libraries() {
  local directory
  for directory in "$1"{/usr,}/lib{"/${arch_name[multiarch]}",}; do
    [ ! -d "$directory" ] || find "$directory" -maxdepth 1 -name '*.so*' -exec mv -t "$2" {} +
  done
}

# Usage: write_extension_inis ROOT FINAL_ROOT INTO LOADED. Does the work of Debian's phpenmod for the packages unpacked
# in ROOT, except for the extensions in the list LOADED.
write_extension_inis() {
  local ini name library priority
  for ini in "$1/etc/php/$minor/mods-available"/*.ini "$1/usr/share/php$minor"-*/*/*.ini; do
    name=$(basename "$ini" .ini)
    if [ ! -f "$ini" ] || grep -qxE "(zend-)?$name" <<<"$4"; then continue; fi
    library=$(cd "$1" && compgen -G "usr/lib/php/[0-9]*/$name.so" | tail -n 1) || continue
    priority=$(sed -nE 's/^; *priority *= *([0-9]+).*/\1/p' "$ini")
    sed -E "s,^((zend_)?extension) *=.*,\1=$2/$library," "$ini" >"$3/${priority:-20}-$name.ini"
  done
}

php_conda_find() { conda_find php newest_of "$1"; }

php_conda_install() {
  conda_install "$@"
  rm -rf "${1:?}"/{bin/phpdbg,include}
  mkdir "$1/conf.d"
}
