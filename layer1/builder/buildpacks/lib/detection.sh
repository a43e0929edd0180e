# shellcheck shell=bash
# Signs that a project's files are only part of an app that another buildpack builds. Sourced by bin/detect, whose
# functions all inspect the current directory.

has_file() {
  local pattern
  for pattern; do
    if compgen -G "$pattern" >/dev/null; then return 0; fi
  done
  return 1
}

package_script() { jq -r --arg name "$1" '.scripts[$name] // empty' package.json 2>/dev/null || true; }

# Usage: runs_tool NAMES COMMAND. Whether the command runs a program that matches the regular expression.
runs_tool() { grep -qE "(^|[[:space:];&|(\"'])($1)([[:space:];&|)\"']|\$)" <<<"$2"; }

# Whether the app installs a tool itself: as a Debian or npm package, or with a script that downloads it.
brings_tool() {
  grep -qsE "^[^#]*($1)" Aptfile || jq -e --arg name "^(@[^/]+/)?($1)(-(bin|cli|extended|installer).*)?\$" '
    ((.dependencies // {}) + (.devDependencies // {}) | keys | any(test($name))) or
    ([.scripts[]?] | any(test("\\b(curl|wget|npx (-y |--yes )?(deno|hugo-|zola-))")))' package.json >/dev/null 2>&1
}

# The directory that the app tells the file server to publish, if any.
declared_root() {
  local root='' program directory
  if [ -f static.json ]; then
    root=$(jq -r '.root // empty' static.json 2>/dev/null || true)
  elif [ -f Staticfile ]; then
    root=$(sed -nE "s/^root: *[\"']?([^\"'#[:space:]]+).*/\1/p" Staticfile)
  fi
  read -r program directory _ <<<"$(web_command .)"
  [ "$program" != /runner/static ] || root=${root:-$directory}
  [ ! -f static.json ] || root=${root:-public_html}
  echo "$root"
}

has_committed_site() { [ -n "$(declared_root)" ] && has_file "./$(declared_root)/*.html"; }

# Whether the Procfile starts something other than the file server.
has_own_processes() { has_procfile . && [[ $(web_command .) != /runner/static* ]]; }

# Usage: find_code GLOB. Lists source files, except samples in a site's content and helper scripts.
find_code() {
  find . -mindepth 1 -type d \( -name '[._]*' -o -name node_modules -o -name vendor -o -path ./assets -o -path ./content \
    -o -path ./static -o -path ./themes -o -path ./scripts -o -path ./tools \) -prune -o -type f -name "$1" -print
}

# Whether there is a program in one of the languages whose buildpacks come before Node.js.
has_server_code() {
  has_file composer.json {.,public,web}/index.php pom.xml {build,settings}.gradle{,.kts} Cargo.toml && return 0
  [ -f Gemfile ] && has_file config.ru config/application.rb {app,server,main,web}.rb && return 0
  has_file requirements.txt pyproject.toml Pipfile setup.py manage.py && [ -n "$(find_code '*.py')" ] && return 0
  has_file go.mod go.work '*.go' &&
    [ -n "$(find_code '*.go' | grep -v /magefile.go | xargs -r -d '\n' grep -l '^package main')" ]
}
