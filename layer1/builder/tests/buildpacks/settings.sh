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

test_old_apps_are_told_once_about_version_managers() {
  put mise.toml 'tools.python = "3.12"'
  same "$(FLYNN_DEFAULTS=0.5 value 04-python 'requested_python; requested_python')" \
    ' !     Ignoring python 3.12 in mise.toml, because this app was first built without it. To use it, put the version in a file named .python-version'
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
  put src/main/A.java 'request.getHeader("X-Forwarded-For")'
  same "$(FLYNN_DEFAULTS=0.5 java_variable SERVER_FORWARD_HEADERS_STRATEGY)" ''
  put src/main/resources/application.yml 'server:' '  forward-headers-strategy: framework'
  same "$(java_variable SERVER_FORWARD_HEADERS_STRATEGY)" ''
  put pom.xml io.quarkus io.micronaut
  same "$(java_variable 'QUARKUS_HTTP_PORT MICRONAUT_SERVER_PORT QUARKUS_HTTP_PROXY_PROXY_ADDRESS_FORWARDING' PORT=80)" $'80\n80\ntrue'
  same "$(java_variable QUARKUS_HTTP_PORT)" ''
}

sqlite_warnings() {
  rm -f "$TMPDIR"/sqlite-*
  "$packs/90-procfile/bin/compile" "$app" "$TMPDIR/cache" 2>&1 | grep -c 'uses SQLite' || true
}

test_sqlite_without_a_volume_is_named() {
  while IFS='|' read -r want file text; do
    rm -rf ./*
    put "$file" "$(printf '%b' "$text")"
    same "$(sqlite_warnings) $file $text" "$want $file $text"
  done <<'CASES'
1|package.json|{"dependencies": {"better-sqlite3": "1"}}
0|package.json|{"devDependencies": {"better-sqlite3": "1"}}
0|package.json|{"dependencies": {"better-sqlite3": "1", "@nuxt/content": "3"}}
0|package.json|[1
1|prisma/schema.prisma|datasource db {\n  provider = "sqlite"\n}
1|config/database.yml|default: &default\n  adapter: sqlite3\nproduction:\n  primary:\n    <<: *default
0|config/database.yml|default: &default\n  adapter: sqlite3\nproduction:\n  <<: *default\n  adapter: postgresql
1|Gemfile|gem "sqlite3"
0|Gemfile|group :development, :test do\n  gem "sqlite3"\nend
1|config/database.php|'default' => env('DB_CONNECTION', 'sqlite'),
1|store/db.go|import _ "modernc.org/sqlite"
0|store/db_test.go|import _ "github.com/mattn/go-sqlite3"
1|Cargo.toml|[dependencies]\nsqlx = {version = "1", features = ["sqlite"]}
0|Cargo.toml|[dev-dependencies]\nrusqlite = "1"
1|pom.xml|<dependency><artifactId>sqlite-jdbc</artifactId></dependency>
0|pom.xml|<dependency><artifactId>sqlite-jdbc</artifactId><scope>test</scope></dependency>
0|build.gradle|testImplementation 'org.xerial:sqlite-jdbc'
0|app.py|url = "sqlite:///:memory:"
0|tests/db.py|url = "sqlite:///test.db"
1|app.py|url = f"sqlite:///{name}"
CASES
  same "$(FLYNN_VOLUMES=/data sqlite_warnings)" 0
  same "$(DATABASE_URL=postgres://db/a sqlite_warnings)" 0
}

run_tests "$@"
