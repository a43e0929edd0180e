# shellcheck shell=bash
# Runs the build scripts of a Node.js app. Sourced by bin/compile.

# Builds the packages of the workspace that the app depends on.
build_workspace_dependencies() {
  local directory directories
  [ "$root" != "$build" ] || return 0
  mapfile -t directories < <("$here/lib/workspace.cjs" "$root" "$build")
  for directory in "${directories[@]}"; do
    cd "$directory"
    if has_script build; then NODE_ENV=${NODE_ENV:-production} run "$1" build; fi
  done
}

run_build_scripts() {
  local script flags
  read -ra flags <<<"${NODE_BUILD_FLAGS:-}"
  [ "$1" != npm ] || [ "${#flags[@]}" -eq 0 ] || flags=(-- "${flags[@]}")
  if [ -n "$(package '.cacheDirectories // .cache_directories')" ]; then
    warn 'Ignoring cacheDirectories in package.json: package downloads and the Next.js cache are kept automatically'
  fi
  export NODE_ENV=${NODE_ENV:-production}
  [ -z "$app_node_options" ] || export NODE_OPTIONS=$app_node_options
  script=$(build_script)
  if [ -n "$script" ]; then
    # This makes SvelteKit's adapter-auto select the Node.js adapter.
    if depends_on @sveltejs/adapter-auto; then export GCP_BUILDPACKS=1; fi
    restore_next_cache
    run "$1" "$script" "${flags[@]}"
    keep_next_cache
  elif is_unbuilt_site && depends_on @11ty/eleventy; then
    "$1" "$([ "$1" = bun ] && echo x || echo exec)" eleventy
  else
    echo 'None'
  fi
  unset NODE_OPTIONS
}

# Documentation generators name their script otherwise, for example docs:build.
build_script() {
  if has_script heroku-postbuild; then echo heroku-postbuild
  elif has_script build; then echo build
  elif is_unbuilt_site; then
    package '.scripts // {} | to_entries | map(select(.value | strings | test("^(vitepress|vuepress(-[a-z]+)?) build"))) | first | .key'
  fi
}

# Whether nothing else says how to run the app, and no output is committed for the file server.
is_unbuilt_site() {
  ! has_procfile . && ! has_usable_start_script && [ ! -f static.json ] && [ ! -f Staticfile ] && [ ! -f server.js ]
}

# The Next.js cache speeds up the next build but is not needed at run time.
restore_next_cache() {
  if depends_on next && [ -d "$cache/next" ] && [ ! -e .next ]; then
    mkdir .next
    mv "$cache/next" .next/cache
  fi
}

# Also removes the build's profile. The server reads the other caches, such as that of fetch().
keep_next_cache() {
  local name
  [ -d .next/cache ] || return 0
  discard "$cache/next" .next/trace .next/trace-build
  mkdir "$cache/next"
  for name in swc turbopack webpack eslint .tsbuildinfo; do
    [ ! -e ".next/cache/$name" ] || mv ".next/cache/$name" "$cache/next/"
  done
  cp -a .next/cache/. "$cache/next"
}
