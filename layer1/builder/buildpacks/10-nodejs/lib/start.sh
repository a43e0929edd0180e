# shellcheck shell=bash
# The command that starts a Node.js app. Sourced in the app's directory.

start_command() {
  local command
  if has_usable_start_script && ! is_outdated_by_build; then
    echo "$(script_runner) start"
    return
  fi
  command=$(built_server)
  [ -n "$command" ] || command=$(built_site)
  [ -n "$command" ] || command=$(declared_server)
  if [ -z "$command" ]; then
    has_procfile . || explain_missing_server
  elif has_script start && ! has_procfile . && [ "$command" != "$(script_runner) start" ]; then
    echo "Ignoring the start script ($(script start)) in favor of what the build has created" >&2
  fi
  echo "$command"
}

# npm refuses to run the scripts of a project whose devEngines require another package manager.
script_runner() {
  local names
  names=$(dev_engines packageManager | cut -d ' ' -f 1)
  if [[ $'\n'$names$'\n' != *$'\nnpm\n'* && $names =~ ^(pnpm|yarn|bun) ]]; then echo "${BASH_REMATCH[1]}"; else echo npm; fi
}

# Whether there is a start script that is not a development server. An app that has been running one keeps it.
has_usable_start_script() {
  local program
  has_script start || return 1
  program=$(development_server start)
  [ -n "$program" ] || return 0
  has_old_defaults && ! "${is_before_pruning:-false}" && { [ -e "node_modules/.bin/$program" ] || [ -f .pnp.cjs ]; }
}

# Usage: development_server SCRIPT. Prints the program if the script, or the one that it calls, starts a development server.
development_server() {
  local text start='(^|[ ;&|])' end='($| )'
  local tools='vite|parcel|webpack|webpack-dev-server|rspack|rsbuild|farm|web-dev-server|wds'
  local commands='(ng|vue-cli-service|ember|nx|hexo|webpack) (serve|server|s)|(nest|react-scripts|craco|react-app-rewired|docusaurus|expo) start'
  text=$(script "$1")
  if [[ $text =~ ^(npm|pnpm|yarn|bun)( run)?\ ([A-Za-z0-9:_-]+)$ ]]; then text=$(script "${BASH_REMATCH[3]}"); fi
  text=${text##*[;&]}
  if [[ $text =~ $start($commands)$end ]] || [[ $text =~ $start(($tools)( (serve|preview))?)($|\ -|\ [^ ]+\.html) && $text != *--mode[\ =]production* ]] ||
    [[ $text =~ $start(eleventy|stencil)\ .*--serve ]]; then
    echo "${BASH_REMATCH[2]%% *}"
  elif [[ $text =~ $start([a-z][a-z0-9-]*)\ (dev|develop)$end && ${BASH_REMATCH[2]} != @(run|npm|pnpm|yarn|bun|node|migrate) ]]; then
    echo "${BASH_REMATCH[2]}"
  fi
}

# Whether the start script cannot run the build's output, or loads much more than the standalone server.
is_outdated_by_build() {
  if [ "$(script start)" = 'next start' ] && [ -n "$(next_standalone)" ] && ! has_old_defaults && ! has_script prestart; then return 0; fi
  if [[ $(script start) = 'next start'* && $(next_setting .config.output) = export ]]; then return 0; fi
  [ -n "$(missing_start_file)" ]
}

# Prints the file that the start script runs, if it does not exist.
missing_start_file() {
  local pattern='^(node|bun|react-router-serve|remix-serve) ([A-Za-z0-9_./-]+\.[cm]?js)$'
  if ! has_script prestart && [[ $(script start) =~ $pattern ]] && [[ ${BASH_REMATCH[2]} != /* ]] && [ ! -e "${BASH_REMATCH[2]}" ]; then
    echo "${BASH_REMATCH[2]}"
  fi
}

# The command for an app without a framework's output.
declared_server() {
  local missing
  missing=$(missing_start_file)
  if has_script start:prod; then
    echo "$(script_runner) run start:prod"
  elif [ -n "$missing" ] && [ -f "build/$missing" ]; then
    # AdonisJS copies package.json to its output directory, and its start script is meant for that copy.
    printf 'node %q\n' "build/$missing"
  elif has_script start; then
    ! has_old_defaults || echo "$(script_runner) start"
  elif { [ -f bun.lock ] || [ -f bun.lockb ]; } && [ -n "$(bun_entry)" ]; then
    printf 'bun run %q\n' "$(bun_entry)"
  elif [ -f server.js ]; then
    # This is npm's own default.
    echo 'node server.js'
  elif [ -f index.html ] || [ -f static.json ] || [ -f Staticfile ]; then
    # The builder refuses this if it would serve the sources of a project that is built.
    echo '/runner/static'
  elif [ -n "$(main_file)" ] && ! has_old_defaults; then
    printf 'node %q\n' "$(main_file)"
  fi
}

bun_entry() {
  local file
  for file in "$(package '.module // .main')" index.ts src/index.ts server.ts; do
    if [ -f "$file" ]; then echo "$file"; return; fi
  done
}

# Prints the package's entry point, as Node.js resolves it.
main_file() {
  local main file
  main=$(package '.main | strings')
  for file in "$main" "$main.js" "${main:-.}/index.js"; do
    if [ -f "$file" ]; then echo "${file#./}"; return; fi
  done
}

# Fails the build of a web app that has nothing to run. Other apps may have no web process.
explain_missing_server() {
  local procfile="add a Procfile with the line 'web: COMMAND'" platform
  platform=$(other_platform)
  if [ -n "$(missing_start_file)" ]; then
    fail "the start script runs $(missing_start_file), which is not in the repository and which the build did not create:" \
      'correct the path, or add a build script that creates the file'
  elif has_old_defaults; then
    return 0
  elif [ -n "$platform" ]; then
    fail "this project is built for $platform, so it has no server to run: select its framework's adapter or preset for Node.js"
  elif has_script start; then
    fail "the start script ($(script start)) runs a development server, and the build created neither a server nor a site:" \
      "$(has_script build && echo "add the framework's adapter for Node.js or for static sites" || echo 'add a build script'), or $procfile"
  elif has_script dev; then
    fail 'package.json has no start script, and the build created neither a server nor a site:' \
      "add a start script that runs the production server, or $procfile"
  fi
}

other_platform() {
  if compgen -G 'wrangler.*' >/dev/null || [ -d .svelte-kit/cloudflare ]; then echo 'Cloudflare Workers'
  elif [ -d .vercel/output ]; then echo Vercel
  elif [ -d .netlify ]; then echo Netlify
  fi
}
