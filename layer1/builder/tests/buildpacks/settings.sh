#!/usr/bin/env bash
# What buildpacks read from the settings of other tools: version managers, Java's frameworks and SQLite.
# Usage: settings.sh [TEST_PREFIX]
. "$(dirname "$0")/lib.sh"

test_version_managers_are_read() {
  same "$(value 06-go 'tool_version node')" ''
  put .tool-versions '# comment' 'nodejs 20.1.0 18.0.0 # two'
  same "$(value 06-go 'tool_version node nodejs')" 20.1.0
  for setting in '"v22"' '["22", "20"]' '{version = "22"}' '[{version = "prefix:22"}]'; do
    put .config/mise/config.toml '[tools]' "node = $setting"
    same "$(value 06-go 'tool_version node nodejs')" 22
  done
  mkdir member
  same "$(value 06-go 'cd member; tool_version node')" 22
  put mise.toml 'tools.node = "ref:main"'
  contains "$(value 06-go 'tool_version node')" 'Ignoring node ref:main in mise.toml'
}

test_each_language_uses_version_managers() {
  put .tool-versions 'python 3.12.4' 'java temurin-17.0.2+8' 'golang 1.25.1' 'rust 1.90.0'
  put pyproject.toml 'project.requires-python = ">=3.10"'
  same "$(value 04-python requested_python)" 3.12.4
  put pyproject.toml 'project.requires-python = ">=3.13"'
  contains "$(value 04-python requested_python)" $'that satisfies >=3.13\n>=3.13'
  put .python-version 3.14
  same "$(value 04-python requested_python)" 3.14
  same "$(value 05-java managed_java)" 17
  put go.mod 'go 1.22'
  same "$(value 06-go requested_go)" 1.25.1
  put go.mod 'go 1.26'
  same "$(value 06-go requested_go)" 1.26
  put go.mod 'go 1.22' 'toolchain go1.23.1'
  same "$(value 06-go requested_go)" 1.23.1
  contains "$(value 07-rust 'provide() { echo "$*"; exit; }; install_rust')" 'Rust 1.90.0'
}

test_files_of_other_builders_are_named_once() {
  touch nixpacks.toml
  same "$(value 06-go 'begin_build "$top" "$cache"; begin_build "$top" "$cache"' | grep -c 'Ignoring nixpacks.toml')" 1
}

# Usage: java_variable NAME [VARIABLE=VALUE…]
java_variable() { env -i "${@:2}" bash -c "$(value 05-java framework_profile)"$'\n'"printenv $1" || true; }

test_java_frameworks_trust_the_router() {
  put pom.xml org.springframework.boot
  same "$(java_variable SERVER_FORWARD_HEADERS_STRATEGY)" native
  same "$(java_variable SERVER_FORWARD_HEADERS_STRATEGY SERVER_FORWARD_HEADERS_STRATEGY=none)" none
  proxies=$(java_variable SERVER_TOMCAT_REMOTEIP_INTERNAL_PROXIES)
  same "$(printf '%s\n' 10.57.0.1 172.28.0.1 198.19.0.1 100.100.0.1 198.51.100.1 | grep -cxP "$proxies")" 4
  put src/main/resources/application.yml 'server:' '  forward-headers-strategy: framework'
  same "$(java_variable SERVER_FORWARD_HEADERS_STRATEGY)" ''
  put pom.xml io.quarkus io.micronaut
  same "$(java_variable 'QUARKUS_HTTP_PORT MICRONAUT_SERVER_PORT QUARKUS_HTTP_PROXY_PROXY_ADDRESS_FORWARDING' PORT=80)" $'80\n80\ntrue'
  same "$(java_variable QUARKUS_HTTP_PORT)" ''
}

# Builds the app, and prints the paths of each database that it reports, or "unknown".
sqlite_findings() {
  rm -rf "$TMPDIR"/{sqlite-checked,findings} .flynn .profile.d
  "$packs/90-procfile/bin/compile" "$app" "$TMPDIR/cache" >/dev/null
  [ -f "$TMPDIR/findings" ] || return 0
  jq -r 'if .volume then .paths | join(",") else "unknown" end' "$TMPDIR/findings" | sed "s|$app/||g" | paste -sd ' '
}

test_sqlite_databases_are_found() {
  while IFS='|' read -r want file text; do
    find . -mindepth 1 -delete
    put "$file" "$(printf '%b' "$text")"
    same "$(sqlite_findings)|$file|$text" "$want|$file|$text"
  done <<'CASES'
unknown|package.json|{"dependencies": {"better-sqlite3": "1"}}
|package.json|{"devDependencies": {"better-sqlite3": "1"}}
|package.json|{"dependencies": {"better-sqlite3": "1", "@nuxt/content": "3"}}
|package.json|[1
|requirements.txt|aiosqlite==0.22.0
a.db|db.mjs|import { DatabaseSync } from "node:sqlite"\nconst FILE = "a.db";\nnew DatabaseSync(FILE)
|db.mjs|import { DatabaseSync } from "node:sqlite"\nnew DatabaseSync(":memory:")
unknown|db.ts|import { Database } from "bun:sqlite"\nnew Database(join(root, "a.db"))
unknown|prisma/schema.prisma|datasource db {\n  provider = "sqlite"\n}
prisma/dev.db,dev.db|prisma/schema.prisma|datasource db {\n  provider = "sqlite"\n  url = "file:./dev.db"\n}
build/tmp/db.sqlite3,tmp/db.sqlite3|config/database.ts|filename: app.tmpPath('db.sqlite3'),
.tmp/data.db|config/database.js|env('DATABASE_CLIENT', 'sqlite')\nenv('DATABASE_FILENAME', '.tmp/data.db')
storage/a storage/b|config/database.yml|default: &default\n  adapter: sqlite3\nproduction:\n  primary:\n    <<: *default\n    database: storage/a\n  queue:\n    <<: *default\n    database: "storage/b"
unknown|config/database.yml|production:\n  adapter: sqlite3\n  database: <%= ENV["FILE"] %>
|config/database.yml|default: &default\n  adapter: sqlite3\nproduction:\n  <<: *default\n  adapter: postgresql
unknown|Gemfile|gem "sqlite3"
|Gemfile|group :development, :test do\n  gem "sqlite3"\nend
database/database.sqlite|config/database.php|'default' => env('DB_CONNECTION', 'sqlite'),
unknown|store/db.go|import _ "modernc.org/sqlite"
|store/db_test.go|import _ "github.com/mattn/go-sqlite3"
unknown|Cargo.toml|[dependencies]\nsqlx = {version = "1", features = ["sqlite"]}
|Cargo.toml|[dev-dependencies]\nrusqlite = "1"
unknown|pom.xml|<dependency><artifactId>sqlite-jdbc</artifactId></dependency>
|pom.xml|<dependency><artifactId>sqlite-jdbc</artifactId><scope>test</scope></dependency>
|build.gradle|testImplementation 'org.xerial:sqlite-jdbc'
|app.py|url = "sqlite:///:memory:"
|tests/db.py|url = "sqlite:///test.db"
unknown|app.py|url = f"sqlite:///{name}"
unknown|app.py|url = "sqlite:///" + name
data/a.db|app.py|db = sqlite3.connect("data/a.db", isolation_level=None)
/no-such-directory/a.db|app.py|db = sqlite3.connect("/no-such-directory/a.db")
unknown|app.py|db = sqlite3.connect("/a.db")
CASES
}

test_sqlite_paths_follow_the_apps_settings() {
  put requirements.txt flask
  put app.py 'url = os.environ.get("DATABASE_URL", "sqlite:///a.db")'
  same "$(sqlite_findings)" a.db
  same "$(DATABASE_URL=postgres://db/a sqlite_findings)" ''
  same "$(DATABASE_URL=sqlite:////var/lib/sqlite/b.db sqlite_findings)" /var/lib/sqlite/b.db
  same "$(DATABASE_URL=file:b.db DB_HOST=mysql.db sqlite_findings)" b.db
  put site.py 'import flask_sqlalchemy' 'app = Flask(__name__)'
  same "$(sqlite_findings)" instance/a.db,a.db
  put Procfile 'web: cd src && python app.py'
  same "$(sqlite_findings)" unknown
}

test_sqlite_constants_are_found_beside_a_server_or_manage_py() {
  put requirements.txt flask
  put manage.py 'import flask'
  put app.py 'sqlite3.connect("a.db")' 'create_engine("sqlite:///b.db")'
  same "$(sqlite_findings)" 'a.db b.db'
  echo 'sqlite3.connect(name)' >>app.py
  same "$(DATABASE_URL=postgres://db/a sqlite_findings)" 'a.db b.db'
  put manage.py 'import django'
  same "$(DATABASE_URL=postgres://db/a sqlite_findings)" ''
}

# Usage: located_findings COMMAND…. Prints the paths and the volume of each database that the command finds.
located_findings() {
  : >"$TMPDIR/findings"
  mkdir -p "$TMPDIR/env"
  "$@"
  jq -r '"\(.paths | join(",")):\(.volume)"' "$TMPDIR/findings" | sed "s|$app/||g" | paste -sd ' '
}

test_sqlite_is_found_after_a_custom_buildpack() {
  found() { located_findings "$packs/lib/check-custom-build" "$app" "$TMPDIR/env"; }
  put "$TMPDIR/env/DATABASE_URL" file:a.db
  same "$(found)" a.db:/var/lib/sqlite
  contains "$(cat .profile.d/sqlite.sh)" keep_sqlite.py
  rm "$TMPDIR/env/DATABASE_URL"
  put shop/settings.py 'ENGINE = "django.db.backends.sqlite3"'
  same "$(found)" :null
  touch "$TMPDIR/sqlite-checked"
  same "$(found)" :null
  touch "$TMPDIR/django-checked"
  same "$(found)" ''
}

test_sqlite_is_found_in_the_sources_of_an_image() {
  while IFS='|' read -r want dockerfile file text; do
    find . -mindepth 1 -delete
    put Dockerfile "$(printf '%b' "$dockerfile")"
    put "$file" "$(printf '%b' "$text")"
    found=$(located_findings /usr/bin/python3 -I "$packs/lib/find_sqlite.py" --image Dockerfile "$TMPDIR/env")
    same "$found|$dockerfile|$file" "$want|$dockerfile|$file"
  done <<'CASES'
|FROM a|app.py|print("a")
/srv/data/a.db:null|FROM a AS base\nWORKDIR /srv\nFROM a\nWORKDIR /build\nFROM base|app.py|sqlite3.connect("data/a.db")
:null|FROM a\nWORKDIR /build\nFROM a|app.py|sqlite3.connect("data/a.db")
:null|FROM a\nWORKDIR $HOME|app.py|sqlite3.connect("data/a.db")
:null|FROM a|package.json|{"dependencies": {"better-sqlite3": "1"}}
/data/a.db:null|FROM a\nRUN echo it's\nENV A=b \\\n  DATABASE_URL="file:/data/a.db"|package.json|{"dependencies": {"sqlite3": "1"}}
|FROM a\nENV DB_HOST db|package.json|{"dependencies": {"sqlite3": "1"}}
:null|FROM a|shop/settings.py|ENGINE = "django.db.backends.sqlite3"
/www/database/database.sqlite:null|FROM a\nWORKDIR /www\nENV DATABASE_URL=postgres://db/a|config/database.php|'default' => env('DB_CONNECTION', 'sqlite'),
/rails/storage/a:/rails/storage|FROM a\nWORKDIR /rails|config/database.yml|production:\n  adapter: sqlite3\n  database: storage/a
/rails/storage/a:/rails/storage|FROM a\nWORKDIR /rails\nENV RAILS_ENV=$RAILS_ENV|config/database.yml|production:\n  adapter: sqlite3\n  database: storage/a
|FROM a\nENV POSTGRES_HOST=db|shop/settings.py|ENGINE = "django.db.backends.sqlite3"
|FROM a\nENV DATABASE_URL=postgres://db/a|app.py|url = os.getenv("DATABASE_URL")\ndb = connect(url) if url else sqlite3.connect("dev.db")
:null|FROM a\nENV DATABASE_URL=postgres://db/a|cache.py|sqlite3.connect("cache.db")
|FROM a|testutil/db.py|sqlite3.connect("a.db")
/other/storage/a:null|FROM a\nWORKDIR /other|config/database.yml|production:\n  adapter: sqlite3\n  database: storage/a
CASES
  printf postgres://db/a >"$TMPDIR/env/DATABASE_URL"
  same "$(located_findings /usr/bin/python3 -I "$packs/lib/find_sqlite.py" --image Dockerfile "$TMPDIR/env")" ''
}

# Usage: sqlite_job SQL. Runs it in a new copy of the slug in $TMPDIR/slug, with the volume $TMPDIR/volume.
sqlite_job() {
  find "$app" -mindepth 1 -delete
  cp -a "$TMPDIR/slug/." "$app"
  eval "$(sed "s|/var/lib/sqlite|$TMPDIR/volume|" .profile.d/sqlite.sh)"
  run_sql db/app.db "$1"
}

# Usage: run_sql FILE SQL. Exits like a killed job, without closing the database.
run_sql() {
  /usr/bin/python3 -c 'import os, sqlite3, sys
db = sqlite3.connect(sys.argv[1], isolation_level=None)
print(*[row[0] for sql in sys.argv[2].split(";") for row in db.execute(sql)], flush=True)
os._exit(0)' "$@"
}

test_sqlite_rows_outlast_their_job() {
  put app.py 'sqlite3.connect("db/app.db")'
  put db/schema.sql first
  same "$(sqlite_findings)" db/app.db
  cp -a . "$TMPDIR/slug"
  same "$(sqlite_job 'create table a as select 1; select * from a')" 1
  [ ! -L db/app.db ]

  mkdir "$TMPDIR/volume"
  same "$(sqlite_job 'pragma journal_mode = wal; create table a as select 2')" wal
  put "$TMPDIR/slug/db/schema.sql" second
  run_sql "$TMPDIR/slug/db/app.db" 'create table a as select 3' >/dev/null
  same "$(sqlite_job 'select * from a') $(cat db/schema.sql)" '2 second'

  # A pushed file replaces the earlier one until the app has written to it.
  rm -r "$TMPDIR/volume/db"
  same "$(sqlite_job 'select * from a')" 3
  run_sql "$TMPDIR/slug/db/app.db" 'insert into a values (4)' >/dev/null
  same "$(sqlite_job 'select * from a; insert into a values (5)')" '3 4'
  run_sql "$TMPDIR/slug/db/app.db" 'delete from a' >/dev/null
  same "$(sqlite_job 'select * from a')" '3 4 5'
}

run_tests "$@"
