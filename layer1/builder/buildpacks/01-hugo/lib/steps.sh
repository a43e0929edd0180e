# shellcheck shell=bash
# The steps of building a Hugo site, sourced by bin/compile.

# Hugo downloads its modules with Go, by default from their repositories.
prepare_modules() {
  [ -f go.mod ] && [ ! -d _vendor ] || return 0
  step 'Installing Go for Hugo modules'
  # shellcheck source=../../06-go/lib/steps.sh
  . "$packs/06-go/lib/steps.sh"
  install_go
  if ! grep -rqsiE '^[[:space:]]*"?(module\.)?proxy"? *[=:]' {hugo,config}.* config; then
    export HUGO_MODULE_PROXY=${HUGO_MODULE_PROXY:-${GOPROXY:-https://proxy.golang.org,direct}}
  fi
}

# Prints a top-level value of the merged settings.
setting() { sed -nE "/^\[/q; s/^$1 = [\"']?([^\"']*).*/\1/p" <<<"$settings"; }

read_settings() {
  local url
  advise_if 'module "[^"]*" not found' 'Commit the theme, or add it as a git submodule or Hugo module.'
  advise_if 'dart.?sass' 'To get Dart Sass, add sass-embedded to the devDependencies of package.json.'
  advise_if 'binary with name .* not found' 'Add the missing tool to the devDependencies of package.json.'
  settings=$(hugo config) || fail "cannot read the site's settings (see above)"
  url=$(setting baseurl)
  if [ -n "${HUGO_BASEURL:-}" ] || [ "$url" = / ]; then
    echo "Links start with $url"
  elif [[ $url =~ ^((https?:)?//((www\.)?example\.(org|com|net)|localhost)([:/].*)?)?$ ]]; then
    export HUGO_BASEURL=/
    echo "baseURL is ${url:-not set}, so links start with / instead. Feeds and sitemaps need the site's URL: set it as baseURL."
  else
    echo "Links start with $url. If the app has another URL, run 'flynn env set HUGO_BASEURL=/' and deploy again."
  fi
  if [ "$(setting enablegitinfo)" = true ] && [ ! -e .git ]; then
    export HUGO_ENABLEGITINFO=false
    warn 'Ignoring enableGitInfo, because builds have no git history'
  fi
}

# Sets $output. What `hugo server` has left there includes drafts and links to localhost.
clear_output() {
  local published
  output=$(realpath -m --relative-base=. "$(setting publishdir | grep . || echo public)")
  [[ $output != /* && $output != . ]] || fail "publishDir must be a subdirectory of the app, but is $output: set it to public"
  published=$(declared_root)
  # Without a root in static.json, the default command names the directory.
  if [ -n "$published" ] && { [ "$published" != public_html ] || has_procfile .; } &&
    [[ $(realpath -m --relative-base=. "./$published")/ != "$output"/* ]] && [ -z "$(package_script build)" ]; then
    fail "the file server would publish $published, but Hugo writes to $output: change the directory in static.json, Staticfile or the Procfile"
  fi
  [ ! -e "$output" ] || echo "Replacing the committed directory $output"
  rm -rf "./$output"
  echo "$output" >"$TMPDIR/hugo-output"
}

# Modules are not searched, so a site that has any may need its packages.
needs_nodejs() {
  [ -f package.json ] || return 1
  [ -f go.mod ] || [ -n "$(package_script build)$(package_script postinstall)" ] ||
    grep -rqsiE 'postcss|tailwindcss|babel|js\.(build|batch)|dartsass|node_modules' {hugo,config}.* config assets layouts themes
}

# Hugo runs tools that are development dependencies.
install_nodejs_packages() {
  PNPM_SKIP_PRUNING=true "$packs/10-nodejs/bin/compile" "$top" "$cache" "$env_dir"
  # shellcheck disable=SC1091
  . .profile.d/nodejs.sh
}

build_site() {
  if [ -f "$output/index.html" ]; then
    echo "The build script has created $output"
    return
  fi
  hugo --gc || fail 'Hugo cannot build the site (see above)'
  [ -n "$(find "./$output" -name '*.html' -print -quit)" ] ||
    fail 'Hugo created no pages: add a theme and set it as theme in the settings, or add templates to layouts'
}
