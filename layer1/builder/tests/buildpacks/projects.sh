#!/usr/bin/env bash
# How the buildpacks read projects: versions, workspaces, hooks and default commands. Usage: projects.sh [TEST_PREFIX]
. "$(dirname "$0")/lib.sh"

detected() {
  local pack
  for pack in "$packs"/{0[2-9],[1-9]}*; do "$pack/bin/detect" "$app" && return; done
}

test_assets_do_not_make_a_node_app() {
  put package.json '{"scripts": {"start": "node assets.js"}}'
  put requirements.txt django
  same "$(detected)" Node.js
  put manage.py ''
  same "$(detected)" Python
  put Procfile 'web: bun index.ts'
  same "$(detected)" Node.js
  rm Procfile manage.py requirements.txt
  put go.mod 'module a'
  put package.json '{"scripts": {"start": "tailwindcss -o a.css --watch"}}'
  same "$(detected)" Go
}

test_windows_scripts_run() {
  mkdir bin .profile.d
  printf '\xef\xbb\xbf#!/bin/sh\r\necho hook\r\n' >bin/post_compile
  printf '#!/bin/sh\r\necho wrapper\r\n' | iconv -t UTF-16 >mvnw
  printf '#!/usr/bin/env ruby.exe\r\n' >bin/rails
  printf 'export A=1\r\n' >.profile.d/a.sh
  printf 'a,b\r\n' >data.csv
  printf '#!/bin/sh\r\n\0\r\n' >packed
  contains "$("$packs/90-procfile/bin/compile" "$app" "$TMPDIR/cache")" 'Windows format: bin/post_compile, bin/rails, mvnw'
  same "$(bin/post_compile; ./mvnw; cat bin/rails .profile.d/a.sh)" $'hook\nwrapper\n#!/usr/bin/env ruby\nexport A=1'
  same "$(cat data.csv)" $'a,b\r'
  same "$(wc -c <packed)" 14
}

test_advice_needs_a_failure_that_it_explains() {
  put bin/pre_compile 'echo "$SAYS" >&2; exit 3'
  build='advise_if "too old" first second; run_hook bin/none; run_hook bin/pre_compile'
  contains "$(SAYS='Too old' in_pack 04-python "$build")" $' !     first\n !     second\nstatus 1'
  output=$(SAYS='no disk' in_pack 04-python "$build")
  contains "$output" 'bin/pre_compile exited with status 3 (see above)'
  lacks "$output" first
  same "$(in_pack 04-python 'advise_if "too old" first; echo too old')" $'too old\nstatus 0'
}

test_only_version_errors_get_version_advice() {
  while read -r pack language want text; do
    output=$(TEXT=$text in_pack "$pack" "advise_if \"\$(${language}_version_errors)\" ADVICE; echo \"\$TEXT\"; false")
    same "$(grep -c ADVICE <<<"$output") $text" "$want $text"
  done <<'CASES'
04-python python 1 ModuleNotFoundError: No module named 'distutils'
04-python python 1 psycopg/utils.c:397:12: error: implicit declaration of function '_PyInterpreterState_Get'
04-python python 1 multidict/_multidict.c:453:10: error: implicit declaration of function ‘_PyArg_ParseStackAndKeywords’
04-python python 1 multidict/_multidict.c:712:5: error: implicit declaration of function 'Py_TRASHCAN_SAFE_BEGIN'
04-python python 1 src/greenlet/greenlet_greenlet.hpp:104:9: error: ‘_PyCFrame’ does not name a type
04-python python 0 src/module.c:1:10: fatal error: Python.h: No such file or directory
04-python python 0 src/module.c:7:3: error: 'pyarrow_table' undeclared
04-python python 1 Because the current Python version (3.13.5) does not satisfy Python>=3.14
04-python python 0 /usr/bin/ld: cannot find -lpython3.13: No such file or directory
04-python python 0 Because djangoo was not found in the package registry
02-ruby ruby 1 nokogiri-1.13.0 requires ruby version < 3.2.dev, which is incompatible
02-ruby ruby 0 Could not find gem 'railz' in rubygems repository
05-java java 1 Fatal error compiling: error: release version 25 not supported
05-java java 0 Main.java:[3,1] cannot find symbol
10-nodejs node 1 code: 'ERR_OSSL_EVP_UNSUPPORTED'
10-nodejs node 0 Error: Cannot find module 'left-pad' Node.js v24.1.0
CASES
}

test_collectstatic_advice_follows_the_error() {
  contains "$(value 04-python 'collectstatic_advice "sqlite3.OperationalError: unable to open database file"')" 'flynn volume add'
  contains "$(value 04-python 'collectstatic_advice "Set the SECRET_KEY environment variable"')" 'Set the variables'
  lacks "$(value 04-python 'collectstatic_advice "MissingFileError: a.css"')" variables
}

test_the_directories_of_volumes_exist() {
  put file ''
  FLYNN_VOLUMES="$app/data/my db"$'\n'"$app/file/below" "$packs/90-procfile/bin/compile" "$app" "$TMPDIR/cache" >/dev/null
  same "$(ls data)" 'my db'
}

# Does what the builder does for PROJECT_PATH=$1, then starts a build.
build_member() {
  mv "$app" "$TMPDIR/repository"
  mv "$TMPDIR/repository/$1" "$app"
  cd "$app"
  PROJECT_PATH=/$1/ "$packs/90-procfile/bin/compile" "$app" "$TMPDIR/cache" >"$TMPDIR/output" 2>&1
}

test_a_workspace_member_gets_its_siblings() {
  put package.json '{"workspaces": ["apps/*", "libs/*"]}'
  put Procfile 'web: other'
  put libs/a/package.json '{"name": "a", "dependencies": {"b": "*"}}'
  put libs/b/package.json '{"name": "b"}'
  put libs/unused/package.json '{"name": "unused"}'
  put apps/api/package.json '{"dependencies": {"a": "*"}}'
  put apps/api/Procfile 'web: own'
  put apps/api/.profile.d/own.sh 'OWN=yes'
  build_member apps/api
  contains "$(cat "$TMPDIR/output")" "depends on the workspace's package a"
  same "$(cat Procfile)" 'web: own'
  same "$(for file in .profile.d/*; do . "./$file"; done; echo "$OWN $PWD")" "yes $app/apps/api"
  same "$(value 10-nodejs 'find_upwards is_install_root')" "$app"
  same "$("$packs/10-nodejs/lib/workspace.cjs" "$app" "$app/apps/api")" "$app/libs/b"$'\n'"$app/libs/a"
}

test_a_member_without_siblings_gets_the_lock_file() {
  put pyproject.toml '[tool.uv.workspace]' 'members = ["backend"]'
  put uv.lock ''
  put backend/pyproject.toml '[project]' 'name = "app"'
  build_member backend
  contains "$(cat "$TMPDIR/output")" 'member of the workspace of uv.lock. Jobs start in /app/backend.'
  same "$(value 04-python 'request() { echo restored; }; finish_packages() { :; }; uv() { echo "$PWD $1 $2"; }
    python=python uv_bin=uv; install_dependencies')" "$app/backend sync --frozen"
}

test_a_directory_outside_the_workspace_stays_alone() {
  put package.json '{"workspaces": ["site"]}'
  put yarn.lock ''
  put api/package.json '{"dependencies": {"ms": "2"}}'
  build_member api
  contains "$(cat "$TMPDIR/output")" 'Ignoring yarn.lock, which is outside PROJECT_PATH, because the app is not a member'
  same "$(ls -A)" package.json
}

# Prints how the directory `member` is built as apps/api of the repository `rest`.
placement() { python3 "$packs/lib/workspace.py" member rest apps/api env 2>&1; }

test_each_tool_decides_who_is_a_member() {
  while IFS='|' read -r want lock file text; do
    rm -rf member rest
    put member/package.json '{}'
    put member/pyproject.toml '[project]'
    put member/Cargo.toml '[package]' 'name = "api"'
    put rest/package.json '{}'
    case $lock in
      Cargo.lock) put "rest/$lock" '[[package]]' 'name = "api"' ;;
      *) put "rest/$lock" 'importers:' '  apps/api: {}' ;;
    esac
    put "rest/$file" "$(printf '%b' "$text")"
    contains "$file $text: $(placement)" "$want"
  done <<'CASES'
is a member|package-lock.json|package.json|{"workspaces": ["./apps/*/"]}
is a member|yarn.lock|package.json|{"workspaces": {"packages": ["**"]}}
not a member|package-lock.json|package.json|{"workspaces": ["*"]}
not a member|package-lock.json|package.json|{"workspaces": ["apps/*", "!apps/api"]}
is a member|pnpm-lock.yaml|pnpm-workspace.yaml|packages: [apps/*]
is a member|uv.lock|pyproject.toml|[tool.uv]\nworkspace = { members = ["apps/*"] }
not a member|uv.lock|pyproject.toml|[tool.uv.workspace]\nmembers = ["apps/*"]\nexclude = ["apps/a*"]
not a member|uv.lock|pyproject.toml|[project]
is a member|Cargo.lock|Cargo.toml|[workspace]\nmembers = ["apps/*"]
not a member|Cargo.lock|Cargo.toml|[workspace]\nexclude = ["apps"]
CASES
}

test_a_member_that_depends_on_its_place_is_not_moved() {
  put rest/package.json '{"workspaces": ["apps/*"]}'
  put rest/package-lock.json ''
  put member/package.json '{"scripts": {"start": "node src/app/main.js"}}'
  put env/URL 'https://example.com/app/'
  contains "$(FLYNN_VOLUMES=$'/data\n/app/apps/api/data' placement)" 'is a member'
  contains "$(FLYNN_VOLUMES=/app/data placement)" 'because a volume has a path in /app'
  put member/.buildpacks heroku/nodejs https://git.example/nginx.git
  contains "$(placement)" 'because a custom buildpack'
  put env/DB 'sqlite:////app/db'
  contains "$(placement)" 'because the variable DB has a path in /app'
  put member/Procfile 'web: cd /app && node main.js'
  contains "$(placement)" 'because Procfile has a path in /app'
  contains "$(FLYNN_APP_PATHS=/app/config.json placement)" 'because a mounted file'
  # Nothing else separates an app from its volume.
  contains "$(FLYNN_VOLUMES=$'/app/cache\n/app/apps/api/data' placement)" 'is a member'
  contains "$(FLYNN_APP_PATHS=/app/apps/api/config.json placement)" 'is a member'
  contains "$(FLYNN_VOLUMES=/app/data FLYNN_APP_PATHS=/app/apps/api/x placement)" 'because a volume'
  put member/package-lock.json ''
  same "$(placement)" ''
}

test_a_project_with_a_build_system_is_installed() {
  install='uv() { echo "$*"; }; python=python uv_bin=uv; install_dependencies'
  put pyproject.toml '[project]'
  lacks "$(value 04-python "$install")" --editable
  put pyproject.toml '[project]' '[build-system]'
  contains "$(value 04-python "$install")" --editable
  put pyproject.toml '[project]' '[build-system]' '[tool.uv]' 'package = false'
  lacks "$(value 04-python "$install")" --editable
}

test_workspaces_of_all_languages_are_recognized() {
  put rest/go.work ''
  put rest/words/go.mod 'module example.com/words'
  put rest/pom.xml '<artifactId>all</artifactId><modules></modules>'
  put rest/settings.gradle ''
  while read -r file text; do
    rm -rf member
    put member/go.mod 'module a'
    put "member/$file" "$text"
    [ -n "$(python3 "$packs/lib/workspace.py" member rest api)" ] || same "$file is independent" ''
  done <<'CASES'
package.json {"dependencies": {"a": "workspace:*"}}
pyproject.toml a = { workspace = true }
requirements.txt -e ../shared
Cargo.toml version.workspace = true
Gemfile gem "a", path: "../a"
main.go import "example.com/words/sub"
pom.xml <parent><artifactId>all</artifactId></parent>
build.gradle.kts plugins {}
CASES
}

test_pruning_keeps_the_dependencies_of_all_members() {
  for store in .pnpm .bun; do
    rm -rf ./*
    put package.json '{"workspaces": ["apps/*"]}'
    put apps/api/package.json '{"dependencies": {"ms": "1"}, "devDependencies": {"dev": "1"}}'
    mkdir apps/api/node_modules
    for name in ms dev; do
      put "node_modules/$store/$name@1/node_modules/$name/package.json" '{}'
      ln -s "../../../node_modules/$store/$name@1/node_modules/$name" apps/api/node_modules/
    done
    "$packs/10-nodejs/lib/prune.cjs" . >/dev/null
    same "$(ls "node_modules/$store") $(ls apps/api/node_modules)" 'ms@1 ms'
  done
}

test_package_json_keys_may_have_escapes() {
  local key
  for key in '@a/b' '@a\/b' '\u0040a/b'; do
    put package.json '{' "\"dependencies\": {\"$key\": \"1\"}}"
    same "$(in_pack 10-nodejs 'depends_on @a/b')" 'status 0'
    same "$(in_pack 10-nodejs 'depends_on b || has_script @a/b || exit 1')" 'status 1'
  done
}

test_bun_is_selected_by_its_lock_file() {
  put package.json '{}'
  put bun.lock ''
  put index.ts ''
  same "$(value 10-nodejs choose_manager)" bun
  same "$(web 10-nodejs)" 'bun run index.ts'
  put yarn.lock ''
  contains "$(value 10-nodejs choose_manager)" "Ignoring Bun's lock file"
  put package.json '{"packageManager": "bun@1.2.3"}'
  same "$(value 10-nodejs 'choose_manager; requested_manager bun')" $'bun\n1.2.3'
}

test_pinned_python_dependencies_win() {
  touch Pipfile requirements.txt
  same "$(value 04-python dependency_source)" requirements.txt
  contains "$(value 04-python warn_unused_sources)" 'Ignoring Pipfile, because requirements.txt takes precedence'
  touch Pipfile.lock
  same "$(value 04-python dependency_source)" Pipfile.lock
}

test_python_patch_releases_are_matched() {
  for case in '3.12=3.12.10' '3.12.3=3.12.3' '>=3.12.4=3.12.10' '<3.12.9=3.12.3' '3.12.5='; do
    same "$(value 04-python "minor=3.12; printf '%s\n' 3.12.3 3.13.1 3.12.10 3.12.11rc1 | python_match '${case%=*}'")" "${case##*=}"
  done
}

test_flask_gets_a_production_server() {
  put app.py 'from flask import Flask' 'app = Flask("a")'
  mkdir -p .venv/{bin,lib/python3.13/site-packages}
  choose='uv() { echo "uv $*"; }; python=python; find_app; install_server; default_command >"$cache/python-command"'
  contains "$(value 04-python "$choose")" 'uv pip install --no-config gunicorn'
  contains "$(web 04-python)" 'gunicorn --bind 0.0.0.0:$PORT'
  contains "$(cat "$TMPDIR/stderr")" 'No Procfile, so the web process runs: gunicorn'
}

test_poetry_run_works_in_jobs() {
  put Procfile 'web: poetry run echo hi'
  mkdir -p .venv/bin
  same "$(value 04-python 'install_run_commands; .venv/bin/poetry run echo hi')" hi
}

test_go_versions_are_read() {
  put go.mod 'go 1.17'
  contains "$(value 06-go 'go_minor "$(requested_go)"')" $'older code.\n1.21'
  put go.work 'go 1.24.2'
  same "$(value 06-go 'go_minor "$(requested_go)"')" 1.24
  for case in 1.21=1.21.13 1.22=1.25.2 =1.25.2 1.30=; do
    same "$(value 06-go "printf '%s\n' 1.9.7 1.21.13 1.21.0 1.25.2 | go_match '${case%=*}'")" "${case#*=}"
  done
}

test_java_versions_are_read() {
  put gradle/wrapper/gradle-wrapper.properties 'distributionUrl=https\://services.gradle.org/distributions/gradle-6.9-bin.zip'
  same "$(value 05-java inferred_java)" 11
  put gradle/wrapper/gradle-wrapper.properties 'distributionUrl=https\://services.gradle.org/distributions/gradle-9.2.1-bin.zip'
  same "$(value 05-java inferred_java)" 21
  put lib/build.gradle 'languageVersion = JavaLanguageVersion.of(8)'
  put api/build.gradle.kts 'kotlin { jvmToolchain(11) }'
  same "$(value 05-java pinned_java)" 11
  same "$(value 05-java 'provide_java() { place=/jdk$2; }; java_major=11 java_home=/jdk11 GRADLE_USER_HOME=$cache
    install_toolchains; echo "$JAVA_HOME"; cat "$cache/gradle.properties"')" $'/jdk17\norg.gradle.java.installations.paths=/jdk11,/jdk8,/jdk17'
  put system.properties 'java.runtime.version = 1.8'
  same "$(value 05-java pinned_java)" 8
  put system.properties 'java.runtime.version=latest'
  contains "$(in_pack 05-java pinned_java)" 'invalid java.runtime.version'
  put pom.xml '<project/>'
  same "$(value 05-java inferred_java)" 21
  put web/pom.xml '<maven.compiler.release>24</maven.compiler.release>'
  same "$(value 05-java inferred_java)" 25
}

jar() {
  mkdir -p "$(dirname "$1")"
  python3 -c 'import sys, zipfile; zipfile.ZipFile(sys.argv[1], "w").writestr("META-INF/MANIFEST.MF", sys.argv[2])' "$@"
}

test_the_executable_module_is_started() {
  jar core/target/core.jar ''
  jar web/target/web.jar 'Main-Class: Web'
  same "$(web 05-java)" 'java $JAVA_OPTS -jar web/target/web.jar'
  jar tools/cli/build/libs/cli.war 'Main-Class: Cli'
  same "$(web 05-java)" ''
  contains "$(cat "$TMPDIR/stderr")" 'web: java $JAVA_OPTS -jar tools/cli/build/libs/cli.war'
}

jdbc() {
  env -i "$@" bash -c '. "$0"; echo "$SPRING_DATASOURCE_URL|$SPRING_DATASOURCE_USERNAME|$SPRING_DATASOURCE_PASSWORD"' "$packs/05-java/lib/jdbc.sh"
}

test_jdbc_variables_are_derived() {
  same "$(jdbc 'DATABASE_URL=postgres://u:p%40+&@db:5432/shop?sslmode=require')" \
    'jdbc:postgresql://db:5432/shop?user=u&password=p%40%2B%26&sslmode=require|u|p@+&'
  same "$(jdbc DATABASE_URL=mysql://u:p@db/shop)" 'jdbc:mysql://db/shop?user=u&password=p|u|p'
  same "$(jdbc DATABASE_URL=mongodb://db/a MYSQL_URL=mysql://u:p@db/b flynn_mysql_driver=mariadb)" 'jdbc:mariadb://db/b?user=u&password=p|u|p'
  own=leader.mariadb.discoverd:3306/shop
  same "$(jdbc "MYSQL_URL=mysql://u:p@$own")" "jdbc:mysql://$own?user=u&password=p&useInformationSchema=false|u|p"
  same "$(jdbc "MYSQL_URL=mysql://$own?useInformationSchema=true")" "jdbc:mysql://$own?useInformationSchema=true||"
  same "$(jdbc "MYSQL_URL=mysql://$own" flynn_mysql_driver=mariadb)" "jdbc:mariadb://$own||"
  same "$(jdbc DATABASE_URL=postgresql://db/shop)" 'jdbc:postgresql://db/shop||'
  same "$(jdbc DATABASE_URL=postgres://u:p@db/shop SPRING_DATASOURCE_URL=own)" 'own||'
  same "$(jdbc DATABASE_URL=postgres://u:p@db/shop DISABLE_SPRING_DATASOURCE_URL=true)" '||'
}

test_replaced_spring_settings_are_named() {
  put src/main/resources/application.properties 'spring.datasource.url=jdbc:h2:/data/db'
  lacks "$(value 05-java 'java_home=/j; write_profile')" DISABLE_SPRING
  contains "$(value 05-java 'java_home=/j DATABASE_URL=postgres://db/a; write_profile')" DISABLE_SPRING_DATASOURCE_URL=true
}

test_the_dialect_is_named_only_for_pessimistic_locks() {
  put pom.xml mysql-connector-j
  profile='java_home=/j MYSQL_URL=mysql://db/a; write_profile'
  same "$(value 05-java "$profile")" ''
  put src/Stock.java '@Lock(LockModeType.PESSIMISTIC_WRITE)'
  contains "$(value 05-java "$profile")" MariaDBDialect
  put src/hibernate.properties 'hibernate.dialect=org.hibernate.dialect.MariaDBDialect'
  same "$(value 05-java "$profile")" ''
}

test_htaccess_is_followed_or_named() {
  put public/index.php ''
  same "$(web 03-php)" 'heroku-php-nginx public/'
  put public/data/.htaccess 'php_value a b'
  same "$(web 03-php)" 'heroku-php-apache2 public/'
  contains "$(value 03-php check_htaccess)" 'Ignoring php_value and php_flag in public/data/.htaccess'
  put public/.htaccess 'RewriteCond %{HTTPS} off'
  contains "$(value 03-php check_htaccess)" 'A redirect to HTTPS in public/.htaccess would loop'
  put Procfile 'web: heroku-php-nginx public/'
  contains "$(value 03-php check_htaccess)" 'Ignoring public/data/.htaccess, because only heroku-php-apache2 reads it'
}

test_only_a_variable_turns_on_the_debug_pages_of_php_frameworks() {
  debug() { value 03-php 'php_path= php_ini_path= php_libraries=; install_servers'; env -i "$@" bash -c '. .profile.d/php.sh; echo "$APP_DEBUG"'; }
  same "$(debug)" ''
  for file in artisan bin/console; do
    put "$file" ''
    same "$(debug)" 0
    same "$(debug APP_DEBUG=true)" true
    rm "$file"
  done
}

test_an_empty_composer_json_is_described() {
  put composer.json '{}'
  same "$(value 03-php install_packages)" 'Skipped: composer.json lists no packages'
}

run_tests "$@"
