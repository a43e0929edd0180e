#!/usr/bin/env bash
# Tests of Hugo, Deno, unsupported projects and system libraries. Usage: sites.sh [PREFIX]
# shellcheck source=lib.sh
. "$(dirname "$0")/lib.sh"

# Prints what the first matching buildpack detects.
detected() {
  local pack
  for pack in "$packs"/[0-9]*; do
    if [[ $pack != *-apt ]] && "$pack/bin/detect" "$app"; then return 0; fi
  done
  echo nothing
}

# Usage: detects EXPECTED FILE=TEXT…. Adds the files to a copy of the app.
detects() {
  local file app
  app=$(mktemp -d)
  cp -a . "$app"
  for file in "${@:2}"; do put "$app/${file%%=*}" "${file#*=}"; done
  same "${*:2}: $(detected)" "${*:2}: $1"
}

compile() { "$packs/$1/bin/compile" "$app" "$TMPDIR/cache" 2>&1 || echo "status $?"; }

test_hugo_comes_before_the_languages_of_its_modules_and_themes() {
  detects nothing config.toml='base = 1' content/a.md=
  detects Hugo config.yaml='baseURL: /' content/a.md=
  put hugo.toml ''
  detects Hugo go.mod= content/sample/main.go='package main'
  detects Hugo package.json='{"scripts": {"build": "hugo --minify", "start": "hugo server"}}'
  detects Hugo requirements.txt= scripts/import.py= public/index.html=
  detects Hugo static.json='{"root": "public"}'
  detects Hugo Procfile='web: /runner/static public'
}

test_an_app_with_a_hugo_site_keeps_its_buildpack() {
  put hugo.toml ''
  detects Go go.mod= cmd/web/main.go='package main'
  detects Python requirements.txt= app/main.py=
  detects Node.js package.json='{"scripts": {"build": "hugo"}, "devDependencies": {"hugo-extended": "*"}}'
  detects Node.js package.json='{"scripts": {"build": "hugo"}}' Aptfile=hugo
  detects Node.js package.json='{"scripts": {"start": "node api.js"}}'
  detects Procfile Procfile='web: bin/hugo server'
  detects 'Static site' static.json='{"root": "public"}' public/index.html=
}

# Publishes a release whose hugo command prints settings.txt as its settings, and writes its base URL as the home page.
publish_hugo() {
  local directory=$www/hugo/download/v$1 archive=hugo_extended_$1_linux-amd64.tar.gz
  export HUGO_MIRROR=$mirror/hugo
  put "$directory/hugo" '#!/bin/sh' '[ "$1" != config ] || exec cat settings.txt' \
    'mkdir public; [ ! -d layouts ] || echo "${HUGO_BASEURL:-unchanged}" >public/index.html'
  chmod +x "$directory/hugo"
  (cd "$directory" && tar -czf "$archive" hugo && sha256sum "$archive" >"hugo_$1_checksums.txt")
}

test_hugo_builds_a_site_with_links_for_any_domain() {
  publish_hugo 0.150.0
  publish_hugo 0.150.1
  put .tool-versions 'hugo extended_0.150'
  put settings.txt "baseurl = 'https://example.org/'" "publishdir = 'public'"
  contains "$(compile 01-hugo)" 'Hugo created no pages'
  put layouts/home.html ''
  put public/draft.html ''
  lacks "$(compile 01-hugo)" status
  same "$(cat public/*)" /
  same "$(web 01-hugo)" '/runner/static public'
  same "$(cat "$FLYNN_RUNTIMES/tools")" 'hugo 0.150.1-official'
  put settings.txt "baseurl = 'https://blog.test/'"
  contains "$(HUGO_VERSION=v0.150.0 compile 01-hugo)" 'Downloading Hugo 0.150.0'
  same "$(cat public/*)" unchanged
}

test_hugo_reports_wrong_settings_and_downloads() {
  publish_hugo 0.150.0
  publish_hugo 0.151.0
  echo damaged >>"$www/hugo/download/v0.151.0/hugo_extended_0.151.0_linux-amd64.tar.gz"
  contains "$(HUGO_VERSION=0.151.0 compile 01-hugo)" 'checksum mismatch'
  contains "$(HUGO_VERSION=../1 compile 01-hugo)" 'invalid Hugo version "../1"'
  export HUGO_VERSION=0.150.0
  put settings.txt "publishdir = '..'"
  contains "$(compile 01-hugo)" 'publishDir must be a subdirectory'
  put settings.txt "publishdir = 'public'"
  put Staticfile 'root: dist'
  contains "$(compile 01-hugo)" 'would publish dist, but Hugo writes to public'
}

test_deno_leaves_working_apps_to_their_buildpacks() {
  put deno.json '{}'
  detects Deno
  detects Deno Procfile='web: deno run -A main.ts'
  detects Deno package.json='{"scripts": {"build": "deno run -A npm:vite build"}}'
  detects Deno package.json='{}' main.ts='Deno.serve(handler)'
  detects Deno index.html= main.ts='Deno.serve(handler)'
  detects Node.js package.json='{"scripts": {"build": "vite build"}}' deno.lock='{}'
  detects Node.js package.json='{"scripts": {"start": "deno run main.ts"}, "dependencies": {"deno": "2"}}'
  detects 'Static site' index.html=
}

test_deno_starts_a_production_server() {
  put deno.jsonc '{ // The URL is not a comment.' '"tasks": {"start": "deno run -A app.ts http://a/*", /* a */ },}'
  same "$(web 08-deno)" 'deno task start'
  put deno.jsonc '{"tasks": {"start": {"command": "deno serve -R --port 80 app.ts"}}}'
  same "$(web 08-deno)" 'deno serve --port $PORT -R app.ts'
  put deno.jsonc '{"tasks": {"start": "deno task up", "up": "deno run --watch --unstable-kv api/up.ts"}}'
  same "$(web 08-deno)" ''
  contains "$(cat "$TMPDIR/stderr")" 'Ignoring the start task'
  put api/up.ts 'import "./http.ts"'
  put api/http.ts 'Deno.serve(handler)'
  same "$(web 08-deno)" 'deno run -A --unstable-kv api/up.ts'
  put deno.jsonc '{}'
  put main.ts 'export default {' '  fetch(request) {' '  },' '}'
  same "$(web 08-deno)" 'deno serve -A --port $PORT main.ts'
  put _fresh/server.js ''
  same "$(web 08-deno)" 'deno serve -A --port $PORT _fresh/server.js'
}

test_deno_serves_only_a_site_that_it_has_built() {
  put deno.json '{"tasks": {"start": "deno run -A npm:vite"}}'
  put src/main.ts 'await fetch("/api")' 'export default app'
  put public/index.html ''
  touch -d '-2 minutes' public/index.html
  touch -d '-1 minute' "$TMPDIR/deno-build-started"
  same "$(web 08-deno)" ''
  put dist/index.html ''
  same "$(web 08-deno)" '/runner/static dist index.html'
}

test_unsupported_projects_are_named() {
  detects .NET Shop.csproj= package.json='{"scripts": {"build": "vite build"}}'
  detects .NET Shop.slnx='<Project Path="src/Shop.fsproj" />' index.html=
  detects .NET Shop.csproj= Procfile='web: cd bin/publish; ./Shop'
  detects Elixir mix.exs= Procfile='web: mix phx.server'
  detects Jekyll _config.yml= Gemfile='gem "jekyll", "~> 4.4"'
  detects Zola config.toml='base_url = "https://a.test"' content/a.md=
  put mix.exs ''
  contains "$(compile 00-unsupported)" 'no buildpack builds Elixir projects: add a Dockerfile'
}

test_apps_that_need_no_unsupported_toolchain_are_built() {
  detects 'Static site' Site.sln= index.html=
  detects Node.js Tool.csproj= package.json='{"scripts": {"start": "node server.js"}}'
  detects Procfile Shop.csproj= Procfile='web: out/Shop'
  detects Ruby _config.yml= Gemfile='gem "jekyll"' config.ru=
  detects Ruby _config.yml= Gemfile='gem "jekyll"' Procfile='web: bundle exec jekyll serve'
  detects 'Static site' _config.yml= _posts/a.md= Staticfile='root: _site' _site/index.html=
  detects Node.js _config.yml= _posts/a.md= package.json='{"dependencies": {"hexo": "*"}}'
}

# The dependencies that get system libraries.
needs() { value 01-apt '. "$here/lib/needs.sh"; needed_libraries' | cut -d' ' -f1 | paste -sd' '; }

test_libraries_follow_production_gems() {
  put Gemfile.lock 'GEM' '  specs:' '    image_processing (1.14.0)' '      ruby-vips (>= 2.0.17, < 3)' '    ruby-vips (2.2.5)'
  put Gemfile 'group :development, :test do' '  if true' '  end' '  gem "image_processing"' 'end' \
    'gem "ruby-vips", group: :test, require: false' '# gem "ruby-vips"'
  same "$(needs)" ''
  echo 'gem "image_processing", "~> 1.2"' >>Gemfile
  same "$(needs)" ruby-vips
  put Aptfile libvips42t64
  same "$(needs)" ''
  same "$(FLYNN_SELECTED=false needs)" ruby-vips
}

test_libraries_follow_production_python_packages() {
  put requirements.txt '--no-index -r base.txt' 'pyvips[binary]' opencv-python-headless
  put base.txt 'WeasyPrint>=60'
  same "$(needs)" weasyprint
  put pyproject.toml '[project]' 'dependencies = ["report[svg]"]' '[dependency-groups]' 'dev = ["playwright"]'
  put uv.lock '[[package]]' 'name = "playwright"' '[[package]]' 'name = "report"' 'dependencies = [{name = "pyvips"}]' \
    'optional-dependencies = {svg = [{name = "cairosvg"}], gtk = [{name = "pygobject"}]}'
  same "$(needs)" 'cairosvg pyvips'
  put uv.lock invalid
  same "$(needs)" ''
}

test_libraries_follow_production_npm_packages() {
  put package.json '{"dependencies": {"canvas": "^3.1.0"}, "devDependencies": {"playwright": "*"}}'
  same "$(needs)" ''
  put package-lock.json '{"packages": {"node_modules/playwright": {"dev": true}, "node_modules/a/node_modules/puppeteer": {},' \
    '"node_modules/canvas": {"version": "2.11.2"}}}'
  same "$(needs)" 'canvas puppeteer'
}

test_an_app_that_selects_other_buildpacks_ignores_its_aptfile() {
  put Aptfile ffmpeg
  same "$(FLYNN_SELECTED=false "$packs/01-apt/bin/detect" "$app")" ''
  put requirements.txt pyvips
  same "$(FLYNN_SELECTED=false "$packs/01-apt/bin/detect" "$app")" Apt
  lacks "$(FLYNN_SELECTED=false compile 01-apt)" Aptfile
}

test_libraries_are_skipped_if_debian_is_unavailable() {
  local output
  put requirements.txt pyvips
  output=$(compile 01-apt)
  contains "$output" 'pyvips needs libvips42t64'
  contains "$output" 'Continuing without these libraries'
  lacks "$output" $'\nstatus'
}

run_tests "$@"
