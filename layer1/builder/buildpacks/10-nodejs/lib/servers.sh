# shellcheck shell=bash
# The servers that frameworks build, recognized by their files. Sourced in the app's directory after the build.

# Prints the command of the server that the build has created, or nothing.
built_server() {
  local nitro angular
  nitro=$(nitro_output)
  angular=$(angular_server)
  if [ -n "$(next_standalone)" ]; then echo 'node next-server.js'
  elif [ -f .next/BUILD_ID ] && depends_on next && [ "$(next_setting .config.output)" != export ]; then echo 'next start'
  elif [ -n "$nitro" ]; then printf '%s %q\n' "$(nitro_runtime "$nitro")" "$nitro/server/index.mjs"
  elif [ -f build/index.js ] && depends_on @sveltejs/kit; then echo 'node build'
  elif [ -f dist/server/entry.mjs ] && depends_on astro; then echo 'node dist/server/entry.mjs'
  elif is_spa_mode; then return 0
  elif [ -f build/server/index.js ] && depends_on @react-router/serve; then echo 'react-router-serve build/server/index.js'
  elif [ -f build/server/index.js ] && depends_on @remix-run/serve; then echo 'remix-serve build/server/index.js'
  elif [ -n "$angular" ]; then printf 'node %q\n' "$angular/server.mjs"
  elif [ -n "$(fetch_handler)" ]; then echo 'srvx serve --prod --entry dist/server/flynn.mjs --static ../client'
  fi
}

# In SPA mode, React Router builds a server only to render index.html.
is_spa_mode() { grep -qsE '^(const|var) isSpaMode = true' build/server/index.js; }

next_setting() { [ ! -f .next/required-server-files.json ] || jq -r "$1 // empty" .next/required-server-files.json; }

# Prints the directory of Next.js's standalone server, which mirrors the app's path in a workspace.
next_standalone() {
  local directory
  [ -d .next/standalone ] || return 0
  directory=.next/standalone/$(next_setting .relativeAppDir)
  [ ! -f "$directory/server.js" ] || echo "${directory%/}"
}

# Prints the output directory of Nitro, which builds the servers of Nuxt, SolidStart, Analog and others.
nitro_output() {
  local directory
  for directory in .output dist dist/*; do
    [ -f "$directory/server/index.mjs" ] || continue
    if [ -f "$directory/nitro.json" ] || { [ "$directory" = .output ] && depends_on nuxt; }; then
      [ -z "$(nitro_runtime "$directory")" ] || echo "$directory"
      return
    fi
  done
}

# Prints nothing for the presets of other platforms, which export a handler and do not listen.
nitro_runtime() {
  case $(jq -r '.preset // empty' "$1/nitro.json" 2>/dev/null) in
    bun) echo bun ;;
    '' | node[-_]server | node[-_]cluster | node | heroku | render[-_]com | digital[-_]ocean | koyeb) echo node ;;
  esac
}

# Prints the directory of Angular's server.
angular_server() {
  local file
  for file in dist/*/server/server.mjs; do
    if [ -f "$file" ]; then echo "${file%/*}"; return; fi
  done
}

# Prints the module that exports a Fetch API handler and needs a server, as TanStack Start builds it.
fetch_handler() {
  local file
  [ -d dist/client ] && [ ! -f server.js ] && [ ! -f server.ts ] && grep -qE '"@tanstack/[a-z]+-start"' package.json || return 0
  for file in dist/server/server.{js,mjs}; do
    if [ -f "$file" ]; then echo "$file"; return; fi
  done
}

# Completes the build's output, so that its server works behind the router. Called by bin/compile.
prepare_server() {
  local standalone handler name
  standalone=$(next_standalone)
  # This server changes to its own directory. Only in the app's directory do relative paths lead to its volumes.
  if [ -n "$standalone" ]; then cp -n "$standalone/server.js" next-server.js; fi
  for name in public .next/static; do
    if [ -n "$standalone" ] && [ -d "$name" ]; then link_into "$name" "$standalone/$name"; fi
  done
  # Unless allowedDomains is set, Astro takes every request for one to http://localhost, and rejects forms as cross-site.
  # The router forwards only the domains of the app's routes.
  if [ -f dist/server/entry.mjs ] && depends_on astro; then
    find dist/server -type f -name '*.mjs' -exec grep -lZE '"allowedDomains": ?\[\]' {} + |
      xargs -r -0 sed -i -E 's/"allowedDomains": ?\[\]/"allowedDomains":[{}]/' || true
  fi
  handler=$(fetch_handler)
  if [ -n "$handler" ] && ! has_procfile . && ! has_usable_start_script; then
    install_from_npm srvx srvx 1 'add a start script'
    printf '%s\n' "import server from './${handler##*/}'" \
      'export default { fetch: request => server.fetch(request), trustProxy: true }' >dist/server/flynn.mjs
  fi
}

# Usage: link_into SOURCE TARGET. Links a directory, or those of its entries that an existing directory lacks.
link_into() {
  local entry
  if [ ! -e "$2" ]; then
    mkdir -p "${2%/*}"
    ln -srT "$1" "$2"
  elif [ -d "$1" ] && [ ! -L "$2" ]; then
    for entry in "$1"/* "$1"/.[!.]*; do
      [ ! -e "$entry" ] || link_into "$entry" "$2/${entry##*/}"
    done
  fi
}

# Prints the default variables that the app's server needs, as lines of "NAME VALUE".
server_variables() {
  local name angular
  # These servers listen only on localhost by default.
  if depends_on fastify-cli; then echo 'FASTIFY_ADDRESS 0.0.0.0'; fi
  for name in astro nuxt @adonisjs/core; do
    if depends_on "$name"; then echo 'HOST 0.0.0.0'; fi
  done
  for name in @sveltejs/kit @builder.io/qwik-city @qwik.dev/router; do
    if depends_on "$name"; then echo 'PROTOCOL_HEADER x-forwarded-proto'; fi
  done
  angular=$(angular_server)
  [ -n "$angular" ] || return 0
  echo 'NG_TRUST_PROXY_HEADERS x-forwarded-for,x-forwarded-port,x-forwarded-prefix,x-forwarded-proto'
  # Angular adds these hosts to those of angular.json, so a list there would lose its effect.
  if grep -qsE 'allowedHosts: *\[ *\]' "$angular/angular-app-engine-manifest.mjs"; then echo 'NG_ALLOWED_HOSTS *'; fi
}
