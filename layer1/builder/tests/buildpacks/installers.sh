#!/usr/bin/env bash
# Compares the keys of dependency layers with what the real package managers do. Usage: installers.sh [TEST_PREFIX]
# It needs root, strace, Bundler, Composer, and the output of script/fetch/package-managers in FLYNN_TEST_PACKAGE_MANAGERS.
# shellcheck disable=SC2016
[ -n "${IS_OFFLINE:-}" ] || IS_OFFLINE=true exec unshare --net "$0" "$@"
ip link set lo up
# shellcheck source=layer1/builder/tests/buildpacks/lib.sh
. "$(dirname "$0")/lib.sh"

tools=${FLYNN_TEST_PACKAGE_MANAGERS:?}
export PATH=$tools/bin:/usr/bin:$PATH DO_NOT_TRACK=1 YARN_ENABLE_TELEMETRY=0 PDM_CHECK_UPDATE=false POETRY_KEYRING_ENABLED=false
unset CI GITHUB_ACTIONS

# Runs a command that creates a project, and shows its output only if it fails.
quietly() { "$@" >"$TMPDIR/output" 2>&1 || same "$(cat "$TMPDIR/output")" "success of $*"; }

# Usage: build CODE. Runs $install on a copy of the project in $app, and CODE in place of the installation. As in a job,
# the home directory is new, and the files always have the same times.
build() {
  local saved=$TMPDIR/project
  rm -rf "$app" "${TMPDIR:?}/home"
  mkdir "$TMPDIR/home"
  cp -a "$saved" "$app"
  find "$app" -exec touch -h -d @1000000000 {} +
  (cd "$app" && "${tracer[@]}" bash -c "$(declare -f in_pack); packs=\$0 app=\$1; in_pack \"\${@:2}\"" "$packs" "$app" "$pack" \
    'install_layer() { echo "$2" >"$TMPDIR/key"; mkdir -p "$downloads"; '"$1"'; exit; }; '"$install") >"$TMPDIR/output"
}

current_key() {
  rm -f "$TMPDIR/key"
  build :
  cat "$TMPDIR/key" 2>/dev/null || true
}

# Prints the edition of the package `billing` that a build installs.
installed_edition() {
  build '"${@:3}"'
  if [ "$(tail -n 1 "$TMPDIR/output")" != 'status 0' ]; then echo failure; return; fi
  { env -C "$app" grep -Rhos 'edition-[a-z]*' "${installed[@]}" || true; } | sort -u
}

# Prints the project's files that the installation opens.
opened_files() {
  local file tracer=(strace -f --seccomp-bpf -z -y -e 'trace=/^open' -o "$TMPDIR/trace")
  build 'local_archives() { :; }; layer_key() { :; }; : >"$TMPDIR/install-begins"; "${@:3}"'
  contains "$(cat "$TMPDIR/output")" $'status 0'
  sed -nE "/install-begins/,\$ s,.* = [0-9]+<$app/(.*)>\$,\\1,p" "$TMPDIR/trace" | sort -u | while read -r file; do
    [ ! -f "$TMPDIR/project/$file" ] || echo "$file"
  done
}

# Usage: check reused|installed [COMMAND…]. Checks the project in the current directory, and then removes it. If its layer
# is reused, every file that the installer opens must change the key. COMMAND replaces `billing` by its new edition,
# after which the download cache must not change the result.
check() {
  local key file files cached tracer=()
  cd "$TMPDIR"
  rm -rf project downloads
  mv "$app" project
  put project/code.txt old
  key=$(current_key)
  if [ "$1" = reused ]; then
    [ -n "$key" ] || same "$(cat output)" 'a key'
    put project/code.txt new
    same "$(current_key)" "$key"
    files=$(opened_files) || { echo "$files"; exit 1; }
    [ -n "$files" ] || same "$files" 'some opened files'
    for file in $files; do
      cp -p "project/$file" original
      echo >>"project/$file"
      [ "$(current_key)" != "$key" ] || same "the installer opens $file" 'that file in the key'
      cp -p original "project/$file"
    done
  else
    same "$key" ''
  fi
  if [ $# -gt 1 ]; then
    [ "$(installed_edition)" = edition-old ] || same "$(cat output)" 'the old edition'
    (cd project && "${@:2}")
    [ -z "$key" ] || lacks "$(current_key)" "$key"
    cached=$(installed_edition)
    lacks "$cached" edition-old
    rm -r downloads
    same "$cached" "$(installed_edition)"
  fi
  rm -rf "$app"
  mkdir "$app"
  cd "$app"
}

# Usage: wheel DIRECTORY NAME EDITION
wheel() {
  local work=$TMPDIR/wheel info=$2-1.0.dist-info file
  file=$(realpath -m "$1/$2-1.0-py3-none-any.whl")
  rm -rf "$work" "$file"
  put "$work/$2.py" "# edition-$3"
  put "$work/$info/METADATA" 'Metadata-Version: 2.1' "Name: $2" 'Version: 1.0'
  put "$work/$info/WHEEL" 'Wheel-Version: 1.0' 'Root-Is-Purelib: true' 'Tag: py3-none-any'
  put "$work/$info/RECORD" "$2.py,," "$info/"{METADATA,WHEEL,RECORD},,
  mkdir -p "$1"
  (cd "$work" && python3 -m zipfile -c "$file" ./*)
}

use_python() {
  local name
  pack=04-python installed=(.venv/lib --include billing.py)
  install='python=/usr/bin/python3 uv_bin=uv; run_tool() { "$@"; }; compile_new_packages() { :; }; install_dependencies'
  export UV_DEFAULT_INDEX=$mirror/simple UV_CACHE_DIR=$TMPDIR/uv UV_LINK_MODE=copy UV_PYTHON_DOWNLOADS=never
  for name in pip setuptools wheel left; do wheel "$www/simple/$name" "$name" published; done
}

# Usage: project_file DEPENDENCY LINE…
project_file() {
  put README.md 'A shop'
  put pyproject.toml '[project]' 'name = "shop"' 'version = "1"' 'requires-python = ">=3.11"' "dependencies = ['$1']" "${@:2}"
}

# Usage: replace_download DIRECTORY COMMAND…. The server compares times in seconds.
replace_download() {
  "${@:2}"
  touch -d '1 hour' "$1"/*
}

test_requirements() {
  local line
  use_python
  for line in '--no-index --find-links wheels' $'--no-index \\\n  --find-links=wheels'; do
    wheel wheels billing old
    put requirements.txt "$line" billing==1.0
    check installed wheel wheels billing new
  done
  for line in '--no-index -r deps/base.txt' $'# a comment \\\n-r deps/base.txt' $'left\r-r deps/base.txt'; do
    wheel wheels billing old
    put requirements.txt "$line"
    put deps/base.txt '-c limits.txt' ./wheels/billing-1.0-py3-none-any.whl
    printf 'left<2\r\n-c more.txt\r\n' | iconv -t utf-16 >deps/limits.txt
    put deps/more.txt 'left>0'
    check reused wheel wheels billing new
  done
  wheel wheels billing old
  put requirements.txt billing
  UV_FIND_LINKS=wheels check installed wheel wheels billing new
}

test_a_replaced_download_of_python() {
  use_python
  wheel "$www/files" billing old
  put requirements.txt "billing @ $mirror/files/billing-1.0-py3-none-any.whl"
  check installed replace_download "$www/files" wheel "$www/files" billing new
}

test_uv() {
  use_python
  project_file left
  check reused
  project_file left '[tool.uv.workspace]' 'members = ["libs/*"]'
  put libs/tool/pyproject.toml '[project]' 'name = "tool"' 'version = "1"'
  quietly uv lock
  check reused
  project_file left
  quietly uv export --format pylock.toml --output-file pylock.toml
  rm uv.lock
  check reused
  wheel wheels billing old
  project_file billing '[tool.uv]' 'find-links = ["wheels"]'
  quietly uv lock
  check installed wheel wheels billing new
}

test_poetry() {
  use_python
  project_file left '[[tool.poetry.source]]' 'name = "own"' "url = '$mirror/simple'"
  put poetry.toml 'virtualenvs.create = false'
  quietly poetry lock
  check reused
}

test_pipenv() {
  local pipfile=('[[source]]' 'name = "own"' "url = '$mirror/simple'" 'verify_ssl = false' '[packages]' 'left = "*"')
  use_python
  put Pipfile "${pipfile[@]}"
  put .env DEBUG=1
  quietly uv venv --python /usr/bin/python3 "$TMPDIR/venv"
  VIRTUAL_ENV=$TMPDIR/venv quietly pipenv lock
  check reused
}

test_pdm() {
  use_python
  project_file left '[[tool.pdm.source]]' 'name = "pypi"' "url = '$mirror/simple'"
  PDM_USE_VENV=false PDM_PYTHON=/usr/bin/python3 quietly pdm lock
  check reused
}

# Usage: tarball FILE NAME EDITION [SCRIPTS]
tarball() {
  put "$TMPDIR/package/package.json" "{\"name\": \"$2\", \"version\": \"1.0.0\", \"scripts\": {${4:-}}}"
  put "$TMPDIR/package/index.js" "// edition-$3"
  mkdir -p "$(dirname "$1")"
  tar -czf "$1" -C "$TMPDIR" package
}

# Usage: publish NAME EDITION [SCRIPTS]
publish() {
  local file=files/$1-1.0.0.tgz
  tarball "$www/$file" "$@"
  put "$www/npm/$1" "{\"name\": \"$1\", \"dist-tags\": {\"latest\": \"1.0.0\"}, \"time\": {\"1.0.0\": \"2020-01-01T00:00:00Z\"},
    \"versions\": {\"1.0.0\": {\"name\": \"$1\", \"version\": \"1.0.0\", \"scripts\": {${3:-}}, \"dist\": {\"tarball\": \"$mirror/$file\",
    \"shasum\": \"$(sha1sum <"$www/$file" | cut -d' ' -f1)\"}}}}"
}

# Usage: use_node MANAGER
use_node() {
  pack=10-nodejs installed=(node_modules/billing/)
  install="prepare_cache; app_node_options=; install_dependencies $1"
  export npm_config_registry=$mirror/npm/ pnpm_config_registry=$mirror/npm/ npm_config_audit=false npm_config_update_notifier=false
  export YARN_NPM_REGISTRY_SERVER=$mirror/npm
  publish left published
}

# Usage: check_node MANAGER SETTINGS_FILE LINE…
check_node() {
  local is_locked
  use_node "$1"
  for is_locked in true false; do
    put package.json '{"name": "shop", "private": true, "workspaces": ["libs/*"],' \
      '"dependencies": {"left": "^1", "billing": "file:vendor/billing.tgz"}}'
    put libs/tool/package.json '{"name": "tool", "version": "1.0.0", "dependencies": {"left": "1"}}'
    put "${@:2}"
    tarball vendor/billing.tgz billing old
    # For root, the default cache of Yarn 1 is outside the home directory.
    if $is_locked; then YARN_CACHE_FOLDER=$TMPDIR/yarn-cache quietly "$1" install; fi
    rm -rf node_modules libs/tool/node_modules .yarn
    check reused tarball vendor/billing.tgz billing new
  done
  tarball "$www/files/billing.tgz" billing old
  put package.json "{\"name\": \"shop\", \"private\": true, \"dependencies\": {\"billing\": \"$mirror/files/billing.tgz\"}}"
  put "${@:2}"
  check installed replace_download "$www/files" tarball "$www/files/billing.tgz" billing new
}

test_npm() { check_node npm .npmrc legacy-peer-deps=true; }

test_pnpm() { check_node pnpm pnpm-workspace.yaml 'packages:' '  - libs/*' 'overrides:' '  left: 1.0.0'; }

test_yarn_1() { check_node yarn .yarnrc "registry \"$mirror/npm/\""; }

test_yarn_4() { PATH=$tools/berry/bin:$PATH check_node yarn .yarnrc.yml 'nodeLinker: node-modules' 'unsafeHttpWhitelist: [127.0.0.1]'; }

test_bun() { check_node bun bunfig.toml '[install]' "registry = '$mirror/npm/'" 'linker = "hoisted"'; }

test_pnpm_runs_install_scripts_again() {
  use_node pnpm
  publish billing '' '"postinstall": "cp $INIT_CWD/schema index.js"'
  put package.json '{"dependencies": {"billing": "1"}}'
  put pnpm-workspace.yaml 'allowBuilds:' '  billing: true'
  put schema edition-old
  quietly pnpm install --lockfile-only
  local tracer=()
  cd "$TMPDIR"
  mv "$app" project
  same "$(installed_edition)" edition-old
  contains "$(cat output)" 'The next build installs again'
  put project/schema edition-new
  same "$(installed_edition)" edition-new
}

# Usage: build_gem DIRECTORY EDITION. The edition is in the output of its extension's build.
build_gem() {
  local work=$TMPDIR/gem file
  file=$(realpath -m "$1/billing-1.0.gem")
  put "$work/extconf.rb" "File.write('edition', 'edition-$2')" \
    'File.write("Makefile", "all clean:\ninstall:\n\tcp edition $(sitearchdir)/\n")'
  put "$work/billing.gemspec" 'Gem::Specification.new("billing", "1.0") { |s| s.summary = "a"; s.authors = ["a"]; s.extensions = ["extconf.rb"] }'
  mkdir -p "$1"
  (cd "$work" && quietly gem build billing.gemspec --output "$file")
}

test_bundler() {
  pack=02-ruby install=install_gems installed=(vendor/bundle --include edition)
  put Gemfile "source '$mirror/gems'" 'eval_gemfile "gems/web.rb"'
  put gems/web.rb 'gem "billing", require: false'
  build_gem vendor/cache old
  put Gemfile.lock GEM "  remote: $mirror/gems/" '  specs:' '    billing (1.0)' '' PLATFORMS '  ruby' '' DEPENDENCIES '  billing'
  check reused build_gem vendor/cache new
}

# Usage: composer_archive EDITION
composer_archive() {
  put "$TMPDIR/billing/billing.php" "<?php // edition-$1"
  mkdir -p packages
  python3 -m zipfile -c packages/billing.zip "$TMPDIR/billing"
}

test_composer() {
  pack=03-php install='minor=8.4; install_packages' installed=(vendor)
  put composer.json '{"require": {"shop/billing": "1.0"}, "config": {"sort-packages": true}, "repositories": [{"packagist.org": false},' \
    '{"type": "package", "package": {"name": "shop/billing", "version": "1.0", "dist": {"type": "zip", "url": "packages/billing.zip"}}}]}'
  put auth.json '{}'
  composer_archive old
  COMPOSER_ALLOW_SUPERUSER=1 quietly composer update --no-install --no-audit
  check reused composer_archive new
}

run_tests "$@"
