# shellcheck shell=bash
# Starts and checks Django projects. Sourced by bin/compile, in the app's directory.

find_manage_py() {
  find . -maxdepth 3 -name manage.py -not -path './.venv/*' -not -path './node_modules/*' -printf '%d %P\n' | sort | sed -n '1s/^. //p'
}

# Usage: django_settings FILE. Prints the settings module that manage.py or wsgi.py names.
django_settings() { tr -d '\n' <"$1" | sed -nE "s/.*DJANGO_SETTINGS_MODULE['\"], *['\"]([A-Za-z0-9_.]+)['\"].*/\1/p"; }

# Usage: django_package MANAGE_PY. Prints the package that has wsgi.py and asgi.py.
django_package() {
  local package
  package=$(django_settings "$1" | cut -d. -f1)
  [ -n "$package" ] || package=$(cd "$(dirname "$1")" && compgen -G '*/wsgi.py' | sed -n '1s,/.*,,p') || true
  echo "$package"
}

is_channels_app() {
  installed daphne && ! installed gunicorn && [ -f "$(dirname "$target")/$(django_package "$target")/asgi.py" ]
}

django_command() {
  local package wsgi='' directory=${target%manage.py}
  package=$(django_package "$target")
  [ -z "$directory" ] || printf 'cd %q && exec ' "${directory%/}"
  if is_channels_app; then
    echo "daphne --bind 0.0.0.0 --port \$PORT $package.asgi:application"
  else
    # A project with its own server has prepared wsgi.py for production, and may select other settings there.
    ${is_server_added:-false} || [ ! -f "$directory$package/wsgi.py" ] || wsgi=$package.wsgi
    sed "s/@SETTINGS@/$(django_settings "$target")/; s/@WSGI@/$wsgi/" "$here/lib/flynn_django.py" | add_module flynn_django
    echo "$gunicorn flynn_django"
  fi
}

# The controller gives a new app the variable that replaces the key.
report_django_key() { echo '{"risk": "repository-key", "evidence": "SECRET_KEY"}' >>"$TMPDIR/findings"; }

# For settings that the build cannot evaluate.
guess_django_risks() {
  if code_matches "[\"']django-insecure-"; then report_django_key; fi
  report_sqlite --django
}

# Makes all Python processes of the app, including those of the build, use settings that suit production.
adjust_django_settings() {
  local site=(.venv/lib/python*/site-packages)
  [ "$kind" = django ] || has_package django || return 0
  add_module flynn_django_settings <"$here/lib/flynn_django_settings.py"
  add_module flynn_django_static <"$here/lib/flynn_django_static.py"
  echo 'import flynn_django_settings; flynn_django_settings.install()' >"${site[0]}/flynn_django_settings.pth"
}

# Reports the risks in the settings, as the web process will probably see them.
check_django_settings() {
  local manage directory file settings facts alias database
  manage=$(find_manage_py)
  has_package django || return 0
  : >"$TMPDIR/django-checked"
  if [ -z "$manage" ] || [[ $(web_command .) =~ SETTINGS_MODULE|--settings ]]; then guess_django_risks && return; fi
  directory=$(dirname "$manage")
  file=$directory/$(django_package "$manage")/wsgi.py
  if ${is_server_added:-false} || [ ! -f "$file" ]; then file=$manage; fi
  settings=${DJANGO_SETTINGS_MODULE:-$(django_settings "$file")}
  # Errors in the settings are reported by collectstatic, or when the app starts.
  facts=$(env -C "$directory" DJANGO_SETTINGS_MODULE="$settings" python - <"$here/lib/django_settings.py" 2>/dev/null) ||
    { guess_django_risks && return; }
  if grep -qx generated-key <<<"$facts"; then
    report_django_key
  fi
  while read -r alias database; do
    report_sqlite "DATABASES in $settings" "$database"
    [ "$alias" != default ] || migrate_sqlite "$database" "$manage" "$settings"
  done < <(sed -n 's/^sqlite //p' <<<"$facts")
}

# Usage: migrate_sqlite DATABASE MANAGE_PY SETTINGS. Gives a project without a Procfile its tables.
migrate_sqlite() {
  if [ "$kind" != django ] || [[ $1 != "$top"/* ]] || is_on_volume "$1"; then return 0; fi
  if [ ! -s "$1" ]; then
    step "Creating the tables of ${1#"$build"/} ($2 migrate)"
    DJANGO_SETTINGS_MODULE=$3 python "$2" migrate --noinput --verbosity 0 </dev/null || { warn "$2 migrate failed (see above)" && return; }
  fi
  # The database on the volume outlasts this build, so later pushes have to migrate it.
  grep -qs '"release"' app.json ||
    printf 'DJANGO_SETTINGS_MODULE=${DJANGO_SETTINGS_MODULE:-%q} python %q migrate --noinput' "$3" "$2" >"$TMPDIR/python-release"
}

# Runs Django's collectstatic. Projects without STATIC_ROOT are skipped.
collect_static_files() {
  local manage output
  [ -z "${DISABLE_COLLECTSTATIC:-}" ] || return 0
  manage=$(find_manage_py)
  [ -n "$manage" ] && python -c 'import django' 2>/dev/null || return 0
  step "Collecting static files ($manage collectstatic)"
  if output=$(python "$here/lib/collect_static.py" "$manage" 2>&1); then
    tail -n 1 <<<"$output"
  elif grep -qE "STATIC_ROOT setting|Unknown command: 'collectstatic'" <<<"$output"; then
    echo 'Skipped: STATIC_ROOT is not set'
  else
    tail -n 20 <<<"$output" >&2
    fail "$manage collectstatic failed (see above)" "$(collectstatic_advice "$output")"
  fi
}

collectstatic_advice() {
  local skip="skip this step with 'flynn env set DISABLE_COLLECTSTATIC=1'"
  case $1 in
    *'unable to open database file'*) echo "The directory of an SQLite database is missing: add it with 'flynn volume add web:PATH', or $skip" ;;
    *'in __getitem__'*KeyError* | *UndefinedValueError* | *'environment variable'* | *'setting must not be empty'* | *'Field required'*)
      echo "Set the variables that your settings need with 'flynn env set', or $skip" ;;
    *) echo "If the app does not need it, $skip" ;;
  esac
}
