# shellcheck shell=bash
# The command that starts a Node.js app. Sourced in the app's directory.

start_command() {
  local command=
  if has_usable_start_script && ! is_start_script_broken && ! is_start_script_outdated; then
    command="$(script_runner) start"
  fi
  [ -n "$command" ] || command=$(built_server)
  [ -n "$command" ] || command=$(serve_script)
  [ -n "$command" ] || command=$(built_site)
  [ -n "$command" ] || command=$(declared_server)
  has_procfile . || explain_start_command "$command"
  echo "$command"
}

explain_start_command() {
  if [ -z "$1" ]; then
    explain_missing_server
  elif [ "$1" != "$(script_runner) start" ]; then
    ! has_script start || echo "Ignoring the start script ($(script start)) in favor of what the build has created" >&2
  elif runs_development_server start; then
    warn "The start script ($(script start)) runs a development server. Remove it, and the build's output is served instead."
  fi
}

# npm, unless bin/compile has found that the project's devEngines make npm refuse to run scripts.
script_runner() { cat "${TMPDIR:-/tmp}/node-runner" 2>/dev/null || echo npm; }

has_usable_start_script() { has_script start && ! runs_development_server start; }

# Whether the start script cannot run the build's output.
is_start_script_broken() {
  [[ $(script start) = 'next start'* && $(next_setting .config.output) = export ]] || [ -n "$(missing_start_file)" ]
}

# Whether the start script is still the template's, although the project is configured for another kind of output.
is_start_script_outdated() {
  ! has_script prestart || return 1
  case $(script start) in
    'next start') [ -n "$(next_standalone)" ] ;;
    react-router-serve\ * | remix-serve\ *) is_spa_mode ;;
    *) return 1 ;;
  esac
}

# Prints the file that the start script runs, if it does not exist.
missing_start_file() {
  local pattern='^(node|bun|react-router-serve|remix-serve) ([A-Za-z0-9_./-]+\.[cm]?js)$'
  if ! has_script prestart && [[ $(script start) =~ $pattern ]] && [[ ${BASH_REMATCH[2]} != /* ]] && [ ! -e "${BASH_REMATCH[2]}" ]; then
    echo "${BASH_REMATCH[2]}"
  fi
}

# Qwik's adapters leave the start script alone, and add this one for the server that they build.
serve_script() {
  local file
  [[ $(script serve) =~ ^node\ ([A-Za-z0-9_./-]+)$ ]] || return 0
  for file in "${BASH_REMATCH[1]}"{,.js}; do
    if [ -f "$file" ] && has_new_scripts "$file" "${TMPDIR:-/tmp}/node-build-started"; then echo "node $file"; return; fi
  done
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
    return 0
  elif { [ -f bun.lock ] || [ -f bun.lockb ]; } && [ -n "$(bun_entry)" ]; then
    printf 'bun run %q\n' "$(bun_entry)"
  elif [ -f server.js ]; then
    # This is npm's own default.
    echo 'node server.js'
  elif [ -f index.html ] || [ -f static.json ] || [ -f Staticfile ]; then
    # The builder refuses this if it would serve the sources of a project that is built.
    echo '/runner/static'
  elif [ -n "$(main_file)" ]; then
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
  elif [ -n "$platform" ]; then
    fail "this project is built for $platform, so it has no server to run: select its framework's adapter or preset for Node.js"
  elif has_script start; then
    fail "the start script ($(script start)) runs a development server, and the build created neither a server nor a site:" \
      "$(has_script build && echo "add the framework's adapter for Node.js or for static sites" || echo 'add a build script'), or $procfile"
  elif has_script dev && [ "${FLYNN_SELECTED:-}" != true ]; then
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
