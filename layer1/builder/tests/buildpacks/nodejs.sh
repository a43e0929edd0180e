#!/usr/bin/env bash
# How the Node.js buildpack chooses versions, start commands and the packages to keep. Usage: nodejs.sh [TEST_PREFIX]
# shellcheck source=layer1/builder/tests/buildpacks/lib.sh
. "$(dirname "$0")/lib.sh"

# Usage: build DEPENDENCY SCRIPTS FILE…. Creates a project whose build has written these files.
build() {
  local file
  find . -mindepth 1 -delete
  put package.json "{\"dependencies\": {\"$1\": \"1\"}, \"scripts\": {$2}}"
  touch -d '1 second ago' "$TMPDIR/node-build-started"
  touch "$TMPDIR/node-pruned"
  for file in "${@:3}"; do put "$file" '{}'; done
}

# Prints the messages of a bin/release that must fail.
refusal() { ! "$packs/10-nodejs/bin/release" "$app" "$TMPDIR/cache" 2>&1 || echo 'no failure'; }

test_an_app_keeps_the_default_version_of_its_first_build() {
  same "$(FLYNN_DEFAULTS=2027-01 value 10-nodejs default_node)" 26.x
  same "$(FLYNN_DEFAULTS=2027-09 value 10-nodejs default_node)" 26.x
  same "$(FLYNN_DEFAULTS=2027-11 value 10-nodejs default_node)" 27.x
}

test_version_managers_select_node() {
  put package.json '{}'
  put .tool-versions 'nodejs 20.11.0' 'pnpm 10.1.0'
  same "$(value 10-nodejs 'requested_node; requested_manager pnpm')" $'20.11.0\n10.1.0'
  put package.json '{"devEngines": {"runtime": [{"name": "bun"}, {"name": "node", "version": "^24"}]}}'
  same "$(value 10-nodejs requested_node)" '^24'
  put package.json '{"volta": {"node": "22.1.0", "yarn": "1.22.1"}}'
  same "$(value 10-nodejs 'requested_node; requested_manager yarn')" $'22.1.0\n1.22.1'
  put .nvmrc 18
  same "$(value 10-nodejs requested_node)" 18
}

test_dev_engines_narrow_the_version_of_node() {
  local engines runtime want
  while IFS=';' read -r engines runtime want; do
    put package.json "{\"engines\": {\"node\": $engines}, \"devEngines\": {\"runtime\": $runtime}}"
    same "$(value 10-nodejs requested_node)" "$want"
  done <<'CASES'
">=20";{"name": "node", "version": "^24"};^24
"24.1.0";{"name": "node", "version": "^24"};24.1.0
"20 - 24";{"name": "node", "version": ">=22.5"};>=20.0.0 <25.0.0-0 >=22.5.0
">=20";[{"name": "node", "version": "^20 || ^22"}, {"name": "bun"}, {"name": "node", "version": "^24"}];^20 || ^22||^24
"22.x";{"name": "node", "version": "^24", "onFail": "warn"};22.x
">=20";{"name": "node"};>=20
null;{"name": "node"};
CASES
  put .nvmrc node
  put package.json '{"devEngines": {"runtime": {"name": "node", "version": "^24"}}}'
  same "$(value 10-nodejs requested_node)" '^24'
}

test_dev_engines_select_the_package_manager() {
  put package.json '{"devEngines": {"packageManager": {"name": "pnpm", "version": "^12.1.0"}}, "scripts": {"start": "node ."}}'
  same "$(value 10-nodejs 'choose_manager; requested_manager pnpm')" $'pnpm\n^12.1.0'
  same "$(in_pack 10-nodejs refuses_npm)" 'status 0'
  put pnpm-lock.yaml 'importers:' '  .:' '    packageManagerDependencies:' '      pnpm:' '        specifier: ^12.1.0' '        version: 12.2.0'
  same "$(value 10-nodejs 'requested_manager pnpm')" 12.2.0
  rm pnpm-lock.yaml
  put package.json '{"devEngines": {"packageManager": [{"name": "pnpm"}, {"name": "npm"}]}}'
  same "$(in_pack 10-nodejs refuses_npm)" 'status 1'
  put package.json '{"devEngines": {"packageManager": {"name": "pnpm", "onFail": "warn"}}}'
  same "$(in_pack 10-nodejs refuses_npm)" 'status 1'
}

test_a_workspace_root_precedes_version_managers() {
  put package.json '{"engines": {"node": "24.x"}}'
  put .tool-versions 'nodejs 20.11.0'
  put member/package.json '{}'
  same "$(value 10-nodejs 'cd member; requested_node')" 24.x
}

test_registry_queries_ignore_the_project_and_report_their_error() {
  put package.json '{"devEngines": {"packageManager": {"name": "pnpm", "onFail": "error"}}}'
  put .npmrc "registry=$mirror/npm/" 'fetch-retries=0' "cache=$TMPDIR/npm"
  put "$www/npm/pnpm" '{"name": "pnpm", "dist-tags": {"latest": "12.0.0"}, "versions": {"12.0.0": {"name": "pnpm", "version": "12.0.0"}}}'
  export npm_config_update_notifier=false
  unset npm_config_registry NPM_CONFIG_REGISTRY
  contains "$(in_pack 10-nodejs 'npm_view pnpm 12 version')" '"12.0.0"'
  put "$www/npm/pnpm" 'maintenance'
  # The server compares times in seconds, so it could confirm npm's cached copy.
  rm -r "$TMPDIR/npm"
  contains "$(in_pack 10-nodejs 'npm_view pnpm 12 version')" JSON
}

test_pnpm_follows_the_place_of_its_settings() {
  put package.json '{}'
  put pnpm-lock.yaml "lockfileVersion: '9.0'"
  same "$(value 10-nodejs pnpm_of_lock)" '>=10 <13'
  put pnpm-workspace.yaml 'allowBuilds:' '  sharp: false'
  put pnpm-workspace.yaml 'onlyBuiltDependencies: [sharp]'
  same "$(value 10-nodejs pnpm_of_lock)" 10
  rm pnpm-workspace.yaml
  put .npmrc shamefully-hoist=true
  same "$(value 10-nodejs pnpm_of_lock)" 10
  put .npmrc 'registry=https://registry.example'
  same "$(value 10-nodejs pnpm_of_lock)" '>=10 <13'
  put package.json '{"pnpm": {"overrides": {"a": "1"}}}'
  same "$(value 10-nodejs pnpm_of_lock)" 10
}

test_pnpm_gets_the_mirror_unless_the_app_has_a_registry() {
  local print='configure_pnpm; printenv pnpm_config_registry || echo none'
  put package.json '{}'
  export npm_config_registry=$mirror
  same "$(value 10-nodejs "$print")" "$mirror"
  same "$(PNPM_CONFIG_REGISTRY=own value 10-nodejs "$print")" none
}

test_the_output_decides_the_start_command() {
  local dependency scripts files want
  while IFS='|' read -r dependency scripts files want; do
    read -ra files <<<"$files"
    build "$dependency" "$scripts" "${files[@]}"
    same "$dependency: $(web 10-nodejs)" "$dependency: $want"
  done <<'CASES'
@docusaurus/core|"start": "docusaurus start"|build/index.html build/404.html|/runner/static build
react-scripts|"start": "react-scripts start"|build/index.html node_modules/.bin/react-scripts|/runner/static build index.html
gatsby|"start": "npm run develop", "develop": "gatsby develop"|public/index.html public/404.html|/runner/static public
hexo|"build": "hexo generate"|public/index.html public/a/index.html|/runner/static public
ember-cli|"start": "cross-env A=1 ember serve"|dist/index.html|/runner/static dist index.html
vite|"start": "react-router-serve ./build/server/index.js"|build/client/index.html|/runner/static build/client index.html
vite|"start": "vite preview --host"|dist/index.html|/runner/static dist index.html
@solidjs/start|"dev": "vite"|.output/nitro.json .output/server/index.mjs|node .output/server/index.mjs
@analogjs/platform|"start": "vite"|dist/analog/nitro.json dist/analog/server/index.mjs dist/client/index.html|node dist/analog/server/index.mjs
@angular/core|"start": "ng serve"|dist/a/browser/index.html dist/a/server/server.mjs|node dist/a/server/server.mjs
@tanstack/react-start|"dev": "vite dev"|dist/client/a.js dist/server/server.js|srvx serve --prod --entry dist/server/flynn.mjs --static ../client
next|"start": "next start"|.next/BUILD_ID .next/standalone/server.js|node next-server.js
next|"start": "prisma migrate deploy && next start"|.next/BUILD_ID .next/standalone/server.js|npm start
@adonisjs/core|"start": "node bin/server.js"|build/bin/server.js|node build/bin/server.js
express|"start": "webpack --config a.js && node app.js --stage dev"|dist/index.html|npm start
react-scripts|"start": "react-scripts --openssl-legacy-provider start"|build/index.html|/runner/static build index.html
vite|"start": "vite --mode production & json-server db.json"|dist/index.html|/runner/static dist index.html
vite|"start": "npm run build && npm run dev -- --host", "dev": "vite src"|dist/index.html|/runner/static dist index.html
@tanstack/react-start||server.js dist/client/a.js dist/server/server.js|node server.js
express|"start": "npm run start"|app.js|npm start
vite|"start": "vite --mode ssr", "serve": "node server/entry.node"|server/entry.node.js dist/404.html|node server/entry.node.js
express|"start": "nodemon app.js"|app.js|npm start
express|"build": "typedoc"|index.js docs/index.html|node index.js
CASES
}

test_an_exported_next_app_is_a_static_site() {
  build next '"start": "next start"' .next/BUILD_ID out/index.html out/404.html
  put .next/required-server-files.json '{"config": {"output": "export"}}'
  same "$(web 10-nodejs)" '/runner/static out'
}

test_react_router_in_spa_mode_is_a_static_site() {
  build @react-router/serve '"start": "react-router-serve ./build/server/index.js"' build/client/index.html
  put build/server/index.js 'var isSpaMode = true;'
  same "$(web 10-nodejs)" '/runner/static build/client index.html'
}

test_the_tools_of_the_release_command_are_not_pruned() {
  put index.js ''
  put package.json '{"scripts": {"start": "nest start"}, "devDependencies": {"prisma": "1"}}'
  put Procfile 'release: prisma migrate deploy'
  local used='for name in servers sites development start prune; do . "$here/lib/$name.sh"; done; used_development_packages'
  same "$(value 10-nodejs "$used")" prisma
}

test_a_push_that_cannot_work_says_why() {
  build vite '"start": "vite --open"' index.ts
  contains "$(refusal)" 'runs a development server'
  contains "$(refusal)" 'add a build script'
  build express '"start": "node dist/main.js"'
  contains "$(refusal)" 'runs dist/main.js, which is not in the repository'
  build nuxt '"dev": "nuxt dev"' .output/server/index.mjs wrangler.jsonc
  put .output/nitro.json '{"preset": "cloudflare-module"}'
  contains "$(refusal)" 'built for Cloudflare Workers'
  build vite '"dev": "vite"' dist/client/index.html dist/server/entry.js
  contains "$(refusal)" 'no start script'
  put Procfile 'web: node own.js'
  contains "$(refusal)" 'no failure'
}

test_a_complete_server_needs_no_node_modules() {
  local files=(.output/nitro.json .output/server/index.mjs node_modules/a/index.js)
  build nuxt '' "${files[@]}"
  same "$(web 10-nodejs; ls)" $'node .output/server/index.mjs\npackage.json'
  build nuxt '"db:migrate": "a"' "${files[@]}"
  contains "$(web 10-nodejs; ls)" node_modules
  build nuxt '' "${files[@]}" Procfile
  contains "$(web 10-nodejs; ls)" node_modules
  build nuxt '' "${files[@]}"
  ln -s ../node_modules/a .output/a
  contains "$(web 10-nodejs; ls)" node_modules
}

test_a_standalone_server_keeps_the_installed_files_that_it_has_copied() {
  local traced=.next/standalone/node_modules inode
  build next '' .next/standalone/server.js {"$traced",node_modules}/a/{same,edited} $traced/new/file node_modules/{a/unused,b/file,link/file}
  put $traced/a/edited '[]'
  ln -s a $traced/link
  inode=$(stat -c %i node_modules/a/same)
  cp -a $traced "$TMPDIR/want"
  same "$(web 10-nodejs; diff -r --no-dereference node_modules "$TMPDIR/want")" 'node next-server.js'
  same "$(stat -c %i node_modules/a/same)" "$inode"
}

test_servers_are_prepared_for_the_router() {
  local load='. "$here/lib/servers.sh"'
  build next '' .next/standalone/server.js .next/standalone/public/traced .next/static/a.js public/{traced,logo.svg}
  same "$(in_pack 10-nodejs "$load; prepare_server")" 'status 0'
  same "$(cat .next/standalone/{public/logo.svg,.next/static/a.js})" $'{}\n{}'
  put .next/standalone/node_modules/traced/index.js ''
  put node_modules/unused/index.js ''
  same "$(web 10-nodejs; ls next-server.js node_modules/*/*)" $'node next-server.js\nnext-server.js\nnode_modules/traced/index.js'
  build astro '' dist/server/entry.mjs
  put dist/server/chunks/a.mjs 'f({"allowedDomains":[],"a":1})' 'f({"allowedDomains": [{"hostname":"a"}]})'
  same "$(value 10-nodejs "$load; prepare_server; cat dist/server/chunks/a.mjs")" $'f({"allowedDomains":[{}],"a":1})\nf({"allowedDomains": [{"hostname":"a"}]})'
  build @angular/core '' dist/a/server/server.mjs
  put dist/a/server/angular-app-engine-manifest.mjs 'allowedHosts: ["example.com"],'
  lacks "$(value 10-nodejs "$load; server_variables")" NG_ALLOWED_HOSTS
  put dist/a/server/angular-app-engine-manifest.mjs 'allowedHosts: [],'
  contains "$(value 10-nodejs "$load; server_variables")" 'NG_ALLOWED_HOSTS *'
}

used() { python3 -I "$packs/10-nodejs/lib/commands.py" . "$@" | paste -sd ' '; }

test_commands_keep_the_development_packages_that_they_use() {
  put package.json '{"devDependencies": {"drizzle-kit": "1", "typescript": "1", "dotenv": "1", "kysely": "1", "@types/node": "1", "@tsconfig/node": "1"},' \
    '"dependencies": {"prisma": "1"}, "scripts": {"db:push": "drizzle-kit push", "start": "node server.js", "loop": "yarn loop"}}'
  put node_modules/typescript/package.json '{"bin": {"tsc": "a"}}'
  put node_modules/@tsconfig/node/package.json '{"name": "@tsconfig/node"}'
  put server.js 'if (development) require("typescript")'
  same "$(used 'npm start')" ''
  same "$(used 'tsc && node -r dotenv/config .' 'npm run loop')" 'dotenv typescript'
  put build/entry.js 'import"./chunk.js";export default 1'
  put build/chunk.js 'import a from"node:fs";import{b as c}from"kysely";await import("typescript")'
  same "$(used 'node build/entry.js')" kysely
  put build/node_modules/kysely/index.js ''
  same "$(used 'node build/entry.js')" ''
  put Procfile 'release: pnpm run --silent db:push'
  same "$(used)" drizzle-kit
  put Procfile 'release: ./release'
  put release '#!/bin/sh' '# no tsc' 'node db/migrate.js'
  put db/migrate.js 'import { a } from "../lib/db.js"'
  put node_modules/kysely/package.json '{}'
  put lib/db.ts "import type { A } from 'typescript'" 'import {' '  Kysely' "} from 'kysely'"
  same "$(used)" kysely
  rm Procfile
  put app.json '{"scripts": {"postdeploy": "npx prisma db seed", "test": "tsc"}}'
  put prisma.config.ts 'import "dotenv/config"'
  same "$(used)" dotenv
}

test_nothing_is_pruned_if_a_command_would_lose_a_package() {
  put package.json '{"dependencies": {"a": "1"}, "devDependencies": {"b": "1", "tool": "1", "driver": "1"}}'
  put node_modules/a/package.json '{"dependencies": {"b": "1"}}'
  for name in b tool driver; do put "node_modules/$name/package.json" '{}'; done
  contains "$("$packs/10-nodejs/lib/prune.cjs" . . b tool)" "commands use tool"
  same "$(echo node_modules/*)" 'node_modules/a node_modules/b node_modules/driver node_modules/tool'
  for name in b tool; do put "node_modules/.bin/$name" '#!/bin/sh' "  exec node  \"\$basedir/../$name/package.json\" \"\$@\""; done
  same "$("$packs/10-nodejs/lib/prune.cjs" . . b; ls node_modules/.bin)" $'2 packages removed\nb'
}

test_downloads_are_kept_for_jobs() {
  export HOME=$TMPDIR/home
  build puppeteer '' node_modules/puppeteer/package.json "$HOME"/.cache/{puppeteer/chrome,ms-playwright/firefox,huggingface/token,other/a}
  put package.json '{"dependencies": {"puppeteer": "1"}, "devDependencies": {"@playwright/test": "1"}}'
  contains "$(in_pack 10-nodejs 'keep_downloads; keep_downloads')" 'status 0'
  same "$(find .cache -type f)" .cache/puppeteer/chrome
}

# Usage: key MANAGER. Prints the key, or the reason why there is none.
key() { value 10-nodejs "find_install_key $1"'; [ -z "$key" ] || echo "$key"'; }

reuse() { /usr/bin/python3 -I "$packs/10-nodejs/lib/reuse.py" "$@"; }

test_the_key_covers_the_inputs_of_an_install() {
  local file before after
  put package.json '{"workspaces": ["libs/*"], "scripts": {"start": "node server.js"}, "dependencies": {"a": "file:vendor/a.tgz"}}'
  put libs/tool/package.json '{"bin": {"tool": "cli.js"}}'
  put .yarnrc.yml 'yarnPath: tools/yarn.cjs'
  put yarn.lock '  resolved "https://registry.example/b-1.0.0.tgz"'
  before=$(reuse inputs bun .)
  for file in server.js libs/tool/index.js README.md backup.tgz; do put "$file" changed; done
  same "$(reuse inputs bun .)" "$before"
  for file in package-lock.json pnpm-lock.yaml bun.lock .npmrc libs/tool/.npmrc .yarnrc pnpm-workspace.yaml bunfig.toml .env \
    fixes/a.patch .yarn/releases/yarn.cjs tools/yarn.cjs .pnp.cjs vendor/a.tgz mirror/b-1.0.0.tgz libs/new/package.json libs/tool/cli.js; do
    if [[ $file = *.json ]]; then put "$file" '{}'; else put "$file" '# changed'; fi
    after=$(reuse inputs bun .)
    contains "$file $after" "$file key "
    lacks "$file $after" "$before"
    before=$after
  done
  lacks "$(npm_config_omit=optional reuse inputs bun .)" "$before"
}

test_installs_that_may_depend_on_other_files_have_no_key() {
  local manager manifest file text want
  while IFS='|' read -r manager manifest file text want; do
    find . -mindepth 1 -delete
    put package.json "{$manifest}"
    put "${file:-other}" "$(printf %b "$text")"
    same "$(reuse inputs "$manager" . | sed -E 's/^key [0-9a-f]+/key/')" "$want"
  done <<'CASES'
npm|"scripts": {"prepare": "husky", "postinstall": "patch-package"}|||key postinstall prepare
pnpm|"scripts": {"preinstall": "npx only-allow pnpm"}|||key
berry|"scripts": {"prepare": "husky"}|||key
npm||client/package.json|{"scripts": {"prepare": "a"}, "dependencies": {"a": "file:.."}}|key
pnpm||pnpm-lock.yaml|  excludeLinksFromLockfile: false|key
berry|"resolutions": {"a": "patch:a@npm%3A1#./fixes/a.patch"}|||key
npm|"scripts": {"preinstall": "./setup"}|||reinstall package.json has the script preinstall
npm|"scripts": {"postinstall": "cd client && npm ci"}|||reinstall package.json has the script postinstall
npm|"scripts": {"prepare": "husky"}|.npmrc|ignore-scripts=true|reinstall package.json has the script prepare
berry|"scripts": {"postinstall": "nuxt prepare"}|||reinstall package.json has the script postinstall
npm||binding.gyp||reinstall package.json has the script install
npm|"workspaces": ["a"]|a/package.json|{"scripts": {"prepare": "tsc"}}|reinstall a/package.json has the script prepare
yarn|"dependencies": {"a": "file:libs/a"}|||reinstall file:libs/a may be a local package
npm|"dependencies": {"a": "./libs/a"}|||reinstall ./libs/a may be a local package
pnpm||pnpm-lock.yaml|  version: file:libs/a(b@1)|reinstall libs/a may be a local package
pnpm||.pnpmfile.cjs||reinstall the project has .pnpmfile.cjs
pnpm||pnpm-workspace.yaml|injectWorkspacePackages: true|reinstall pnpm-workspace.yaml sets injectWorkspacePackages, which may refer to other files
berry||.yarnrc.yml|plugins:\n  - path: .yarn/plugins/own.cjs|reinstall .yarnrc.yml sets plugins, which may refer to other files
npm||node_modules/a/index.js||reinstall the project has node_modules
npm|"dependencies": {"a": "github:me/a#main"}|||reinstall a package is from a repository or URL, and there is no lock file
npm|"devDependencies": {"a": "me/a"}|||reinstall a package is from a repository or URL, and there is no lock file
bun|"dependencies": {"a": "https://files.example/a.tgz"}|||reinstall a package is from a repository or URL, and there is no lock file
npm|"dependencies": {"a": "github:me/a#main"}|package-lock.json|{}|key
npm|"dependencies": {"a": "me/a#0123456789012345678901234567890123456789", "b": "npm:@me/b@1"}|||key
npm||.npmrc|userconfig=.npmrc-ci|reinstall .npmrc sets userconfig, which may refer to other files
npm||.npmrc|node-options=--require ./hook|reinstall .npmrc sets node-options, which may refer to other files
npm||.npmrc|; mine\r\n@me:registry=https://a.example\r\n//a.example/:_authToken=${NPM_TOKEN}\r\nsave-exact = true|key
pnpm|"pnpm": {"onlyBuiltDependenciesFile": "a"}|||reinstall package.json sets onlyBuiltDependenciesFile, which may refer to other files
pnpm||pnpm-workspace.yaml|allowBuilds:\n  sharp: true\ncatalog:\n  '@me/a': ^1 # why\n  b: "npm:c@1"|key
pnpm||pnpm-workspace.yaml|overrides:\n  a: ./libs/a|reinstall ./libs/a may be a local package
pnpm||pnpm-workspace.yaml|overrides: {a: ./libs/a}|reinstall pnpm-workspace.yaml has YAML that only the package manager can read
pnpm||pnpm-workspace.yaml|{pnpmfile: a.js}|reinstall pnpm-workspace.yaml has syntax that only the package manager can read
berry||.yarnrc.yml|plugins:\n  - path: .yarn/plugins/@yarnpkg/plugin-version.cjs\n    spec: "@yarnpkg/plugin-version"|key
yarn|"dependencies": {"a": "libs"}|libs/package.json|{}|reinstall libs may be a local package
bun|"workspaces": ["a"]|a/package.json|{/* b */ "bin": "c"}|reinstall a/package.json is not a JSON object
CASES
  rm -r a
  contains "$(NPM_CONFIG_GLOBALCONFIG=ci reuse inputs npm .)" 'reinstall NPM_CONFIG_GLOBALCONFIG sets'
  contains "$(YARN_RC_FILENAME=ci.yml reuse inputs berry .)" 'reinstall YARN_RC_FILENAME sets'
  same "$(NODE_MODULES_CACHE=false key npm)" 'Installing all dependencies, because NODE_MODULES_CACHE is false'
  put package.json '{"scripts": {"heroku-prebuild": "a"}}'
  same "$(key npm)" 'Installing all dependencies, because package.json has the script heroku-prebuild'
}

test_unpinned_versions_are_installed_daily() {
  local before
  put package.json '{}'
  put "$TMPDIR/machine/date" '#!/bin/sh' 'echo "$DAY"'
  chmod +x "$TMPDIR/machine/date"
  lacks "$(DAY=1 key npm)" "$(DAY=2 key npm)"
  put package-lock.json '{}'
  before=$(DAY=1 key npm)
  same "${#before} $(DAY=2 key npm)" "64 $before"
  lacks "$(DAY=1 USE_NPM_INSTALL=true key npm)" "$before"
}

test_unknown_install_scripts_are_found_in_every_layout() {
  put node_modules/esbuild/package.json '{"name": "esbuild", "scripts": {"postinstall": "node install.js"}}'
  put node_modules/addon/package.json '{"scripts": {"install": "prebuild-install -r napi || node-gyp rebuild", "prepare": "a"}}'
  same "$(reuse installed)" ''
  for name in node_modules/{@prisma/client,addon/node_modules/a,.pnpm/b@1/node_modules/b} libs/x/node_modules/c .yarn/unplugged/d-1/node_modules/d; do
    put "$name/package.json" "{\"name\": \"${name##*node_modules/}\", \"scripts\": {\"postinstall\": \"node a.js\"}}"
  done
  contains "$(reuse installed)" "the project's files: @prisma/client, a, b, c, d"
}

test_firebase_is_not_reused_if_it_reads_its_configuration_from_a_file() {
  put node_modules/@firebase/util/package.json '{"name": "@firebase/util", "scripts": {"postinstall": "node postinstall.js"}}'
  same "$(reuse installed)" ''
  same "$(FIREBASE_WEBAPP_CONFIG='{"appId": "1"}' reuse installed)" ''
  contains "$(FIREBASE_WEBAPP_CONFIG=/app/firebase-web.json reuse installed)" "the project's files: @firebase/util"
}

test_an_install_that_lacks_a_binary_for_this_platform_is_not_reused() {
  local cpu=x64
  [ "$(/usr/bin/uname -m)" = x86_64 ] || cpu=arm64
  put node_modules/sharp/package.json "{\"optionalDependencies\": {\"fsevents\": \"1\", \"@img/sharp-darwin-$cpu\": \"1\",
    \"@img/sharp-linux-$cpu\": \"1\", \"@img/sharp-linux-$cpu-musl\": \"1\", \"@img/sharp-linux-s390x\": \"1\"}}"
  same "$(reuse installed)" "these optional packages are missing: @img/sharp-linux-$cpu"
  put "node_modules/@img/sharp-linux-$cpu/package.json" '{}'
  same "$(reuse installed)" ''
}

test_scripts_that_read_the_package_store_get_it() {
  local command
  for command in 'pnpm licenses list' 'pnpm --filter web deploy out' 'pnpm rebuild' 'npm ci'; do
    put package.json "{\"scripts\": {\"build\": \"$command\"}}"
    same "$command $(in_pack 10-nodejs scripts_install_packages)" "$command status 0"
  done
  put package.json '{"scripts": {"build": "pnpm run lint && vite build", "deploy": "git push"}}'
  same "$(in_pack 10-nodejs scripts_install_packages)" 'status 1'
}

test_the_deploy_key_is_gone_before_scripts_run_on_reused_packages() {
  put package.json '{"scripts": {"prepare": "a"}, "dependencies": {"a": "git+ssh://git@git.example/a"}}'
  put package-lock.json '{}'
  local fakes='request() { echo restored; }; ssh-add() { echo "ssh-add $*"; }; npm() { echo "npm $*"; }; SSH_AUTH_SOCK=agent app_node_options='
  same "$(value 10-nodejs "$fakes; install_dependencies npm")" $'ssh-add -q -D\nnpm --loglevel=error run prepare --include=dev'
  same "$(jq -r .scripts.prepare package.json)" a
}

run_tests "$@"
