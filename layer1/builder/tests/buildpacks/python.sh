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
  mkdir -p "$site"
  value 04-python 'for name in frameworks old-defaults site; do . "$here/lib/$name.sh"; done; uv() { :; }; '"$1"
}

# The default command without the address and limits, or the reason why there is none.
start() {
  in_python 'find_app; install_server >/dev/null; if [ "$kind" = problem ]; then echo "$target"; else default_command; fi' |
    sed -E 's/ --(bind|host|port|limit[a-z_-]+|threads|server\.[a-z]+) [^ ]+//g; s/\$\{PYTHONPATH[^}]*\}//'
}

placeholder() { put "$1" 'def main():' '    print("Hello")' 'if __name__ == "__main__":' '    main()'; }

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
  same "$(FLYNN_DEFAULTS=0.5 start)" 'uvicorn main:app'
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
  same "$(FLYNN_DEFAULTS=0.5 start)" ''
}

test_old_apps_keep_their_script() {
  put app.py 'from dash import Dash' 'app = Dash()'
  same "$(FLYNN_DEFAULTS=0.5 start)" 'python app.py'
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
  same "$(FLYNN_DEFAULTS=0.5 start)" 'gunicorn shop.wsgi'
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
  contains "$(FLYNN_DEFAULTS=0.5 start)" gunicorn
}

test_django_settings_are_checked() {
  add_package django-6.0
  mkdir bin
  ln -s /usr/bin/python3 bin/python
  put manage.py 'print("migrating", ("DJANGO_SETTINGS_MODULE", "settings"))'
  put settings.py 'DEBUG = True' 'SECRET_KEY = "django-insecure-a"' 'DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "data/db"}}'
  check='PATH=$PWD/bin:$PATH; find_app; check_django_settings'
  output=$(FLYNN_VOLUMES=$app/data in_python "$check")
  contains "$output" 'DEBUG is True in settings'
  contains "$output" 'SECRET_KEY in settings is the one for development'
  lacks "$output" SQLite
  lacks "$output" ALLOWED_HOSTS
  output=$(FLYNN_VOLUMES=$app/media in_python "$check")
  contains "$output" 'SQLite (DATABASES in settings)'
  contains "$output" migrating
  put Procfile 'web: gunicorn wsgi'
  contains "$(in_python "$check")" 'ALLOWED_HOSTS is empty'
}

# Usage: job_value TEXT [VARIABLE=VALUE…]. Expands the text after the frameworks' profile.
job_value() { env -i "${@:2}" bash -c "$(in_python framework_profile)"$'\n'"echo \"$1\""; }

test_sqlalchemy_gets_its_scheme() {
  urls=(DATABASE_URL=postgres://db/a 'OTHER=postgres://u:p&$@db/b' 'TEXT=see postgres://db')
  same "$(job_value '$DATABASE_URL' "${urls[@]}")" postgres://db/a
  add_package SQLAlchemy-2.0.40
  put db.py 'import sqlalchemy' 'default = "postgres://localhost/dev"'
  same "$(job_value '$DATABASE_URL $OTHER $TEXT' "${urls[@]}")" 'postgresql://db/a postgresql://u:p&$@db/b see postgres://db'
  same "$(FLYNN_DEFAULTS=0.5 job_value '$DATABASE_URL' "${urls[@]}")" postgres://db/a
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
  lacks "$(FLYNN_DEFAULTS=0.5 in_python check_uv_lock)" 'status 1'
}

test_sites_are_built() {
  build='mkdocs() { :; }; find_app; build_site; default_command'
  put mkdocs.yml 'site_dir: "public" # output'
  same "$("$packs/04-python/bin/detect" "$app")" Python
  contains "$(in_python "$build")" "add the line 'mkdocs' to requirements.txt"
  add_package mkdocs-1.6
  contains "$(in_python "$build")" '/runner/static public'
  lacks "$(FLYNN_DEFAULTS=0.5 in_python "$build")" /runner/static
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

run_tests "$@"
