# shellcheck shell=bash
# The static site that a build has created. Sourced in the app's directory after the build.

# Prints the command of the run image's file server for the built site, or nothing.
built_site() {
  local directory
  directory=$(output_directory)
  [ -n "$directory" ] || return 0
  # Single-page apps serve index.html for every path; other sites have their own pages and 404 page.
  if [ -f "$directory/__spa-fallback.html" ]; then
    printf '/runner/static %q __spa-fallback.html\n' "$directory"
  elif [ -f "$directory/404.html" ] || [ -n "$(find "$directory" -mindepth 2 -name index.html -print -quit)" ]; then
    printf '/runner/static %q\n' "$directory"
  else
    printf '/runner/static %q index.html\n' "$directory"
  fi
}

# Prints the directory of the built site. In order: a conventional directory that the build has written to, the only
# directory with an index.html that the build has created, or a conventional directory that is committed.
output_directory() {
  local started=${TMPDIR:-/tmp}/node-build-started directory committed='' created
  for directory in dist/*/browser dist build out .output/public public _site; do
    if [ ! -f "$directory/index.html" ] || ! is_built "$directory"; then continue; fi
    if [ ! -f "$started" ] || [ -n "$(find "$directory/" -type f -cnewer "$started" -print -quit)" ]; then
      echo "$directory"
      return
    fi
    committed=${committed:-$directory}
  done
  if [ ! -f "$started" ] || { ! has_site_generator && ! has_bundled_page && ! has_only_a_build; }; then return 0; fi
  # A server renders the pages itself, from such a directory.
  if [ -f server.js ] || [ -n "$(script start:prod)" ]; then
    echo "$committed"
    return
  fi
  mapfile -t created < <(created_sites "$started")
  case ${#created[@]} in
    0) echo "$committed" ;;
    1) echo "${created[0]}" ;;
    *) has_procfile . || warn "The build created several sites (${created[*]}): select one in a Procfile, for example 'web: /runner/static ${created[0]}'" ;;
  esac
}

# Usage: created_sites FILE. Prints the outermost directories that have an index.html and no file older than FILE.
created_sites() {
  local directory
  find . -mindepth 1 -maxdepth 5 -type d \( -name node_modules -o -name coverage -o -name '.*' ! -name .vitepress ! -name .vuepress \) -prune \
    -o -type d -exec test -f '{}/index.html' \; -printf '%P\n' -prune | sort |
    while IFS= read -r directory; do
      # A page beside a server's directory is that server's template.
      if [[ $directory = */* && -d $directory/../server ]] && has_new_scripts "$directory/../server" "$1" && ! is_spa_mode; then continue; fi
      [ -n "$(find "./$directory" -type f ! -cnewer "$1" -print -quit)" ] || echo "$directory"
    done
}

has_new_scripts() { [ -n "$(find "./$1" -type f -name '*js' -cnewer "$2" -print -quit)" ]; }

# Whether the build's output is all that can be the app. The build of a server or library may write documentation.
has_only_a_build() { [ ! -f index.html ] && [ -z "$(main_file)" ]; }

# Whether a build tool generates the conventional directory. Most tools have their sources in public.
is_built() {
  if [ "$1" = public ]; then depends_on gatsby; else has_site_generator; fi
}

has_bundled_page() { [ -f index.html ] && { depends_on esbuild || depends_on rollup; }; }

has_site_generator() {
  local name
  for name in vite astro react-scripts @angular/core @vue/cli-service parcel webpack next nuxt @sveltejs/kit \
    @docusaurus/core vitepress @11ty/eleventy gatsby preact-cli @rspack/core @rsbuild/core; do
    if depends_on "$name"; then return 0; fi
  done
  return 1
}
