#!/usr/bin/env bash
# How Python apps are started and what they are told. Usage: python.sh [TEST_PREFIX]
. "$(dirname "$0")/lib.sh"

site=.venv/lib/python3.13/site-packages

# Usage: add_package NAME-VERSION…
add_package() {
  local name
  for name in "$@"; do mkdir -p "$site/$name.dist-info"; done
}

# Like `value`, with all libraries of the buildpack and a uv that installs nothing.
in_python() {
  mkdir -p "$site" .venv/bin
  value 04-python 'for name in frameworks site; do . "$here/lib/$name.sh"; done; uv() { :; }; python=python; '"$1"
}

# The default command without the address and limits, or the reason why there is none.
start() {
  in_python 'find_app; install_server >/dev/null; if [ "$kind" = problem ]; then echo "$target"; else default_command; fi' |
    sed -E 's/ --(bind|host|port|limit[a-z_-]+|server\.[a-z]+) [^ ]+//g; s/\$\{PYTHONPATH[^}]*\}//'
}

placeholder() { put "$1" 'def main():' '    print("Hello")' 'if __name__ == "__main__":' '    main()'; }

test_an_archive_of_a_pdm_lock_is_downloaded_again() {
  local install='. "$here/lib/dependencies.sh"; dependency_key=key; create_venv() { :; }; record_if_pinned() { :; }
    run_tool() { echo "$EXPORTED" >"$TMPDIR/requirements.txt"; }; uv() { echo "$*"; }; install_third_party pdm.lock'
  lacks "$(EXPORTED='a==1' in_python "$install")" --refresh
  contains "$(EXPORTED='a @ https://example.test/a.zip' in_python "$install")" --refresh
}

test_apps_are_found_by_kind() {
  while IFS='|' read -r file code want; do
    rm -rf ./*
    placeholder main.py
    put tests/app.py 'from flask import Flask' 'app = Flask("test")'
    put "$file" "$(printf '%b' "$code")"
    same "$(start)" "$want"
  done <<'CASES'
hello.py|from flask import Flask as F\napp = F(__name__)|gunicorn hello:app
flaskr/__init__.py|import flask\ndef create_app(config=None):\n app = flask.Flask("a")\n return app|gunicorn 'flaskr:create_app()'
src/shop/api.py|from fastapi import FastAPI\napi: FastAPI = FastAPI()|PYTHONPATH=src uvicorn shop.api:api
src/main.py|from litestar import Litestar\ndef build():\n return Litestar([])|PYTHONPATH=src uvicorn --factory src.main:build
app/app.py|import falcon.asgi\napp = falcon.asgi.App()|PYTHONPATH=app uvicorn app:app
wsgi.py|from shop import build\napplication = build("live")|gunicorn wsgi:application
server.py|from sanic import Sanic\napp = Sanic("a")|sanic server:app
app.py|from dash import Dash\napp = Dash()|gunicorn flynn_dash
app.py|from aiohttp import web\napp = web.Application()|gunicorn --worker-class aiohttp.GunicornWebWorker 'app:app'
app.py|from aiohttp import web\napp = web.Application()\nweb.run_app(app)|python app.py
app.py|from aiohttp import web\nasync def build():\n return web.Application()|gunicorn --worker-class aiohttp.GunicornWebWorker 'app:build'
my demo.py|import gradio as gr\ngr.Interface().launch()|python 'my demo.py'
main.py|from nicegui import ui\nui.run()|python main.py
Home.py|import streamlit as st|streamlit run Home.py
main.py|import bot\nbot.run()|python main.py
CASES
}

test_declared_apps_win() {
  put main.py 'from fastapi import FastAPI' 'app = FastAPI()'
  put pyproject.toml '[tool.fastapi]' 'entrypoint = "backend.live:api"'
  same "$(start)" 'uvicorn backend.live:api'
  rm pyproject.toml
  put shop.py 'from flask import Flask' 'app = Flask("a")'
  put .flaskenv FLASK_APP=shop.py
  same "$(start)" 'gunicorn shop:app'
}

test_a_declared_script_is_started_unless_it_is_a_placeholder() {
  put pyproject.toml '[project]' 'name = "shop"' 'scripts = {shop = "shop:main", seed = "shop.seed:main"}'
  put .venv/bin/shop ''
  placeholder src/shop/__init__.py
  contains "$(start)" 'src/shop/__init__.py only prints text and exits'
  put src/shop/__init__.py 'from .http import main'
  same "$(start)" shop
}

test_a_missing_app_is_explained() {
  put job.py 'import os'
  same "$(start)" ''
  put routes.py 'from fastapi import APIRouter'
  contains "$(start)" 'routes.py imports fastapi, but no file creates or starts an app'
  put shop.py 'from flask import Flask' 'def build(config):' '    return Flask("a")'
  contains "$(start)" "add 'app = build(...)'"
  put one.py 'import streamlit'
  put two.py 'import streamlit'
  contains "$(start)" 'several files could be the web app (one.py, two.py)'
}

test_django_gets_a_production_server() {
  put manage.py 'os.environ.setdefault(' '"DJANGO_SETTINGS_MODULE", "shop.settings.live")'
  put shop/wsgi.py ''
  same "$(start)" 'gunicorn flynn_django'
  contains "$(cat "$site/flynn_django.py")" '"shop.settings.live"'
  install -D /bin/true .venv/bin/gunicorn
  same "$(start)" 'gunicorn flynn_django'
  contains "$(cat "$site/flynn_django.py")" '"shop.wsgi"'
  mkdir src
  mv manage.py shop src
  add_package Django-5.2
  same "$(start)" 'cd src && exec gunicorn flynn_django'
  put Procfile 'web: python manage.py runserver'
  contains "$(start)" 'development server'
}

test_an_existing_django_app_keeps_gunicorn() {
  put manage.py 'os.environ.setdefault("DJANGO_SETTINGS_MODULE", f"shop.{name}")'
  put shop/wsgi.py ''
  put shop/asgi.py ''
  install -D /dev/null .venv/bin/daphne
  contains "$(start)" daphne
}

test_django_settings_are_checked() {
  add_package django-6.0
  mkdir bin
  ln -s /usr/bin/python3 bin/python
  put manage.py 'print("migrating", ("DJANGO_SETTINGS_MODULE", "settings"))'
  put settings.py 'DEBUG = True' 'SECRET_KEY = "django-insecure-a"' 'DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "data/db"}}'
  check='PATH=$PWD/bin:$PATH; find_app; check_django_settings'
  output=$(FLYNN_VOLUMES=$app/data in_python "$check")
  lacks "$output" migrating
  output=$(FLYNN_VOLUMES=$app/media in_python "$check")
  contains "$output" migrating
  same "$(jq -rs '.[-1] | "\(.paths[]) \(.volume)"' "$TMPDIR/findings")" "$app/data/db /var/lib/sqlite"
  put "$TMPDIR/cache/python-command" serve
  contains "$("$packs/04-python/bin/release" "$app" "$TMPDIR/cache" 2>&1 | grep '^  release:')" 'python manage.py migrate'
}

# Usage: django_setting EXPRESSION [VARIABLE=VALUE…]. Evaluates it in a job, with the settings as `s`.
django_setting() { env -i "${@:2}" .venv/bin/python -B -c "import django.conf; s = django.conf.Settings(); print($1)"; }

test_all_django_processes_get_settings_for_production() {
  /usr/bin/python3 -m venv --without-pip .venv
  site=$(echo .venv/lib/python*/site-packages)
  put "$site/django/utils/log.py" 'DEFAULT_LOGGING = {"handlers": {"console": {}}}'
  put "$site/django/conf.py" 'class LazySettings: configure = None' 'class Settings:' \
    '  def __init__(self): vars(self).update(vars(__import__("settings")))'
  put manage.py ''
  put settings.py 'import os; os.environ.setdefault("DEBUG", "1")' 'DEBUG = True' 'ALLOWED_HOSTS = MIDDLEWARE = []' \
    'SECRET_KEY = os.environ.get("OWN_KEY", "django-insecure-a")' 'STATIC_URL = "static/"' \
    'INSTALLED_APPS = ["django.contrib.staticfiles"]'
  same "$(value 04-python 'kind=django; adjust_django_settings')" ''

  same "$(django_setting 's.DEBUG, s.ALLOWED_HOSTS, s.MIDDLEWARE')" "False ['*'] ['flynn_django_static.StaticFilesMiddleware']"
  same "$(django_setting 's.DEBUG, s.MIDDLEWARE' DEBUG=True)" 'True []'
  same "$(django_setting s.SECRET_KEY)" django-insecure-a
  same "$(django_setting s.SECRET_KEY DJANGO_SECRET_KEY=generated)" generated
  same "$(django_setting s.SECRET_KEY DJANGO_SECRET_KEY=generated OWN_KEY=django-insecure-b)" django-insecure-b
}

test_a_generated_django_key_is_reported() {
  add_package django-6.0
  mkdir bin
  ln -s /usr/bin/python3 bin/python
  put manage.py '("DJANGO_SETTINGS_MODULE", "settings")'
  put settings.py 'import os' 'SECRET_KEY = os.environ.get("OWN_KEY", "django-insecure-a")'
  risks='PATH=$PWD/bin:$PATH; : >"$TMPDIR/findings"; find_app; check_django_settings; jq -r .risk "$TMPDIR/findings"'
  same "$(in_python "$risks")" repository-key
  same "$(OWN_KEY=own in_python "$risks")" ''
  same "$(OWN_KEY=django-insecure-b in_python "$risks")" ''
  echo 'raise ValueError' >>settings.py
  same "$(in_python "$risks")" repository-key
  put settings.py 'raise ValueError'
  same "$(in_python "$risks")" ''
  echo 'ENGINE = "django.db.backends.sqlite3"' >>settings.py
  same "$(in_python "$risks")" temporary-sqlite
  same "$(DATABASE_URL=postgres://db/a in_python "$risks")" ''
  # The link of another database does not keep this one.
  put .flynn/sqlite/links '{}'
  same "$(in_python "$risks")" temporary-sqlite
}

test_only_a_variable_turns_on_the_debugger_of_flask() {
  add_package flask-3.1
  same "$(job_value '$FLASK_DEBUG')" 0
  same "$(job_value '$FLASK_DEBUG' FLASK_DEBUG=1)" 1
}

# Usage: job_value TEXT [VARIABLE=VALUE…]. Expands the text after the frameworks' profile.
job_value() { env -i "${@:2}" bash -c "$(in_python framework_profile)"$'\n'"echo \"$1\""; }

test_sqlalchemy_gets_its_scheme() {
  urls=(DATABASE_URL=postgres://db/a 'OTHER=postgres://u:p&$@db/b' 'TEXT=see postgres://db')
  same "$(job_value '$DATABASE_URL' "${urls[@]}")" postgres://db/a
  add_package SQLAlchemy-2.0.40
  put db.py 'import sqlalchemy' 'default = "postgres://localhost/dev"'
  same "$(job_value '$DATABASE_URL $OTHER $TEXT' "${urls[@]}")" 'postgresql://db/a postgresql://u:p&$@db/b see postgres://db'
  contains "$(DATABASE_URL=postgres://db/a in_python adapt_postgres_urls)" "add the line 'psycopg2-binary'"
  mkdir "$site/psycopg2"
  same "$(DATABASE_URL=postgres://db/a in_python 'adapt_postgres_urls; echo "$DATABASE_URL"')" postgresql://db/a
  mv "$site"/{SQLAlchemy-2.0.40,sqlalchemy-2.1.1}.dist-info
  contains "$(DATABASE_URL=postgres://db/a in_python adapt_postgres_urls)" "'psycopg[binary]'"
  put db.py 'url.replace("postgres://", "postgresql+psycopg://")'
  same "$(job_value '$DATABASE_URL' "${urls[@]}")" postgres://db/a
}

test_gradio_and_streamlit_listen_on_the_port() {
  add_package gradio-6.0 streamlit-1.50
  put Procfile 'web: python app.py'
  all='$GRADIO_SERVER_NAME:$GRADIO_SERVER_PORT $STREAMLIT_SERVER_ADDRESS:$STREAMLIT_SERVER_PORT'
  same "$(job_value "$all" PORT=80 GRADIO_SERVER_PORT=7)" '0.0.0.0:7 0.0.0.0:80'
  same "$(job_value "$all")" ': :'
}

test_an_outdated_uv_lock_is_refused() {
  put uv.lock '[[package]]' 'name = "my-shop"' 'metadata.requires-dist = [{name = "a-b", extras = ["x"], specifier = ">=1.0,<2"}]'
  put pyproject.toml '[project]' 'name = "My_Shop"' "dependencies = ['A.b[x] <2, >=1; python_version > \"3\"']"
  same "$(in_python check_uv_lock)" ''
  put pyproject.toml '[project]' 'name = "My_Shop"' 'dependencies = ["a-b>=2", "flask"]'
  contains "$(in_python check_uv_lock)" $'it lacks a-b>=2, flask from pyproject.toml. Run \'uv lock\' and commit the result.\nstatus 1'
}

test_sites_are_built() {
  build='mkdocs() { :; }; find_app; build_site; default_command'
  put mkdocs.yml 'site_dir: "public" # output'
  same "$("$packs/04-python/bin/detect" "$app")" Python
  contains "$(in_python "$build")" "add the line 'mkdocs' to requirements.txt"
  add_package mkdocs-1.6
  contains "$(in_python "$build")" '/runner/static public'
  placeholder main.py
  contains "$(in_python "$build")" '/runner/static public'
  put main.py 'import bot' 'bot.run()'
  same "$(in_python "$build")" 'python main.py'
  rm main.py
  put app.py 'from flask import Flask' 'def create_app(config):' '    return Flask("a")'
  lacks "$(in_python "$build")" /runner/static
  put app.py 'from flask import Flask' 'app = Flask("a")'
  lacks "$(in_python "$build")" /runner/static
  put go.mod 'module a'
  same "$("$packs/04-python/bin/detect" "$app")" ''
}

python_key() { value 04-python "$print_key; python=\${PYTHON:-python} uv_bin=uv; install_dependencies"; }

test_the_key_covers_requirements() {
  put requirements.txt '--pre -r deps/base.txt # shared' $'a[x] == 1 \\' '  --hash=sha256:00' '--extra-index-url https://example.com/simple' \
    "b @ git+https://example.com/b@$(printf %040d 1)" './wheels/c-1-py3-none-any.whl ; python_version > "3"'
  put deps/base.txt '--constraint=limits.txt' '-r ../requirements.txt'
  put deps/limits.txt 'd<2'
  put wheels/c-1-py3-none-any.whl ''
  check_keys python_key <<'CASES'
same|put app.py 'import a'
same|put deps/dev.txt pytest
same|put bin/post_compile true
other|echo e >>requirements.txt
other|echo e >>deps/base.txt
other|echo 'e<2' >>deps/limits.txt
other|echo >>wheels/c-1-py3-none-any.whl
other|put .apt/usr/lib/libpq.so ''
other|put limits.txt 'e<2'; export UV_CONSTRAINT=limits.txt
other|export DAY=tomorrow
other|export PYTHON=3.14
local package|echo '-e .' >>deps/base.txt
local package|echo '.[web]' >>requirements.txt
local package|echo libs/e >>requirements.txt
local package|echo 'e @ file:///app/e' >>requirements.txt
local package|echo e-1.tar.gz >>requirements.txt
--find-links|echo '--find-links wheels' >>requirements.txt
--no-index --find-links|echo '--no-index --find-links wheels' >>requirements.txt
--find-links|printf -- '--index-url https://example.com \\\n -f wheels --find-links=more' >>requirements.txt
--config-settings|echo 'e --config-settings=file=build.cfg' >>requirements.txt
--new-option|echo --new-option >>requirements.txt
without a commit|echo 'e @ git+https://example.com/e@${SOURCE_VERSION}' >>requirements.txt; export SOURCE_VERSION=$(printf %040d 1)
missing or invalid|printf 'caf\xe9' >>requirements.txt
other|printf 'e (>=1, <2) ; os_name == "posix"\r\n--pre --only-binary :all:\r\n' | iconv -t utf-16 >deps/limits.txt
same|export PIP_INDEX_URL=https://example.com/simple UV_INDEX='own=https://example.com' UV_HTTP_TIMEOUT=60
PIP_FIND_LINKS sets|export PIP_FIND_LINKS='https://example.com wheels'
UV_NEW_SETTING sets|export UV_NEW_SETTING=1
without a commit|echo '-e git+https://example.com/e@main#egg=e' >>requirements.txt
without a commit|echo 'e @ https://example.com/e.zip' >>requirements.txt
-r that may refer|echo '-r https://example.com/e.txt' >>requirements.txt
missing or invalid|rm deps/limits.txt
UV_FIND_LINKS sets|export UV_FIND_LINKS=wheels
bin/pre_compile|put bin/pre_compile true
CASES
}

test_the_key_covers_python_lock_files() {
  put pyproject.toml '[project]' 'dependencies = ["a"]'
  check_keys python_key <<'CASES'
other|export DAY=tomorrow
other|echo >>pyproject.toml
build system|put pyproject.toml '[project]' 'dynamic = ["dependencies"]'
local package|put pyproject.toml '[project]' '[tool.uv.sources]' 'a = {path = "a"}'
setup.py|mv pyproject.toml setup.py
CASES
  put Pipfile.lock '{}'
  check_keys python_key <<'CASES'
other|put Pipfile ''
other|put Pipfile.lock '{"default": {}}'
can change|put Pipfile.lock '{"default": {"a": {"path": "."}}}'
can change|put Pipfile.lock '{"default": {"a": {"git": "../a"}}}'
source-url|put Pipfile.lock '{"_meta": {"sources": [{"url": "${WHEELS}"}]}}'; export WHEELS=wheels
PIPENV_PIPFILE|put .env PIPENV_PIPFILE=other/Pipfile
CASES
  rm Pipfile.lock
  put poetry.lock ''
  check_keys python_key <<'CASES'
same|export DAY=tomorrow
other|echo >>poetry.lock
other|echo >>pyproject.toml
other|put poetry.toml ''
can change|put poetry.lock '[[package]]' '[package.source]' 'type = "directory"'
plugins|echo 'tool.poetry.requires-plugins.a = "*"' >pyproject.toml
CASES
  mv poetry.lock pdm.lock
  check_keys python_key <<'CASES'
other|put pdm.lock '[[package]]' 'name = "a"' 'git = "https://example.com/a"' 'revision = "1"'
can change|put pdm.lock '[[package]]' "path='a'"
source-url|put pyproject.toml '[[tool.pdm.source]]' 'type = "find_links"' 'url = "file:///app/wheels"'
pre-invoke|put pyproject.toml '[tool.pdm.scripts]' 'pre_invoke = "./prepare"'
CASES
  rm pdm.lock
  put uv.lock '[[package]]' 'name = "b"' 'source = { editable = "b" }'
  check_keys python_key <<'CASES'
same|export DAY=tomorrow
same|put b/b.py ''
other|echo >>uv.lock
other|echo >>pyproject.toml
other|put uv.toml ''
extra-build-dependencies|put uv.toml 'extra-build-dependencies.a = ["b @ file:///app/b"]'
can change|put uv.lock '[[package]]' 'name = "b"' 'source = { registry = "wheels" }'
CASES
}

test_an_indirect_local_package_prevents_reuse() {
  put requirements.txt ./a-1-py3-none-any.whl
  put a-1-py3-none-any.whl ''
  put "$TMPDIR/a-1.dist-info/direct_url.json" "{\"url\": \"file://$app/a-1-py3-none-any.whl\"}"
  install="uv() { mkdir -p $site; cp -r $TMPDIR/*.dist-info $site; }; python=/usr/bin/python3 uv_bin=uv; install_dependencies"
  same "$(value 04-python "$install")" ''
  put "$TMPDIR/b-1.dist-info/direct_url.json" "{\"url\": \"file://$app/b\"}"
  same "$(value 04-python "$install")" 'The next build installs again, because b is a local package'
}

test_downloads_are_kept_until_an_archive_changes() {
  build='rm -rf static; mkdir -p "$downloads"; uv() { cat "$UV_CACHE_DIR/a" 2>/dev/null || true; mkdir -p "$UV_CACHE_DIR"; echo cached >"$UV_CACHE_DIR/a"; }
    install_third_party() { uv; }; finish_packages() { :; }; dependency_key=; fill_venv requirements.txt
    mkdir static; cp a.zip static; use_download_cache; uv'
  put a.zip old
  same "$(value 04-python "$build")" ''
  same "$(value 04-python "$build")" $'cached\ncached'
  put a.zip new
  same "$(value 04-python "$build")" ''
}

test_only_complete_pins_outlast_the_day() {
  install='python=/usr/bin/python3 uv_bin=uv; today() { echo monday; }; install_dependencies'
  put requirements.txt 'Django==6.0' 'sql.parse==0.5'
  value 04-python "uv() { mkdir -p $site/{pip-26,django-6.0,sql_parse-0.5,asgiref-3.9}.dist-info; }; $install"
  lacks "$(PYTHON=/usr/bin/python3 DAY=tuesday python_key)" "$(PYTHON=/usr/bin/python3 DAY=monday python_key)"
  echo asgiref==3.9 >>requirements.txt
  monday=$(PYTHON=/usr/bin/python3 DAY=monday python_key)
  value 04-python "uv() { mkdir -p $site/{pip-26,django-6.0,sql_parse-0.5,asgiref-3.9}.dist-info; }; $install"
  same "$(PYTHON=/usr/bin/python3 DAY=tuesday python_key)" "$monday"
}

test_a_restored_layer_gets_the_project_without_the_deploy_key() {
  put pyproject.toml '[project]' 'dependencies = ["a @ git+ssh://git@example.com/a"]'
  put uv.lock ''
  same "$(value 04-python "request() { mkdir -p $site; echo restored; }"'; uv() { echo "$1 $4 $VIRTUAL_ENV"; }
    forget_key() { echo forgotten; }; python=python uv_bin=uv; install_dependencies')" $'forgotten\n'"sync --quiet $app/.venv"
}

test_an_added_server_stays_out_of_the_dependencies_layer() {
  put app.py 'from flask import Flask' 'app = Flask("a")'
  put "$site/flask/__init__.py" ''
  in_python "uv() { mkdir $site/gunicorn; install /bin/true .venv/bin/gunicorn; }; find_app; install_server" >/dev/null
  same "$(cd "$site" && echo *)" 'flask flynn_server.pth'
  same "$(ls "$(cat "$site/flynn_server.pth")")" gunicorn
  same "$(realpath .venv/bin/gunicorn)" "$app/.flynn/python-server/bin/gunicorn"
}

test_bytecode_is_valid_without_times_and_never_stale() {
  put "$site/lib/__init__.py" 'print("old")'
  put "$site/lib/template.py" '{% invalid %}'
  put "$site/lib/tests/test_lib.py" ''
  put shop.py 'import lib'
  compile='python=/usr/bin/python3; touch -d @1 "$TMPDIR/python-packages"; compile_app'
  same "$(value 04-python "$compile")" ''
  same "$(find . -name '*.pyc' -printf '%f\n' | cut -d. -f1 | LC_ALL=C sort | xargs)" '__init__ shop'
  before=$(find . -name '*.pyc' -printf '%i ' -exec cksum {} \;)
  find . -exec touch -d @0 {} +
  value 04-python "$compile"
  same "$(find . -name '*.pyc' -printf '%i ' -exec cksum {} \;)" "$before"
  output=$(PYTHONPATH=$site /usr/bin/python3 -v -c 'import shop' 2>&1)
  same "$(grep -cE "code object from '$app/.*\.pyc'" <<<"$output")" 2
  sed -i s/old/new/ "$site/lib/__init__.py"
  touch -d @0 "$site/lib/__init__.py"
  same "$(PYTHONPATH=$site /usr/bin/python3 -c 'import shop')" new
}

test_collectstatic_sees_the_files_of_dependencies_as_new() {
  python3 -m venv --without-pip .venv
  put "$(echo .venv/lib/python*/site-packages)/django.py" ''
  put .venv/admin.css new
  touch -d @0 .venv/admin.css
  put shop/own.py ''
  put shop/manage.py 'import os, sys, own' 'assert __name__ == "__main__" and sys.argv[1] == "collectstatic"' \
    'print(os.path.getmtime(sys.prefix + "/admin.css") >= os.path.getmtime("committed.css"))'
  put committed.css old
  # shellcheck disable=SC2016
  contains "$(in_pack 04-python 'PATH=$PWD/.venv/bin:$PATH; collect_static_files')" $'True\nstatus 0'
}

run_tests "$@"
