# shellcheck shell=bash
# The command that starts a Deno app, from its tasks and what the build has created. Sourced in the app's directory.

listens='Deno\.serve\b|\.listen\('

start_command() {
  local start
  start=$(task start)
  if [ -n "$start" ] && ! is_development_command "$start"; then
    start_task "$start"
  elif [ -f _fresh/server.js ]; then
    echo 'deno serve -A --port $PORT _fresh/server.js'
  elif [ -f fresh.gen.ts ] && [ -f main.ts ]; then
    echo 'deno run -A main.ts'
  elif [ -f .output/server/index.mjs ]; then
    echo 'deno run -A .output/server/index.mjs'
  else
    entry_point_command || built_site
  fi
}

# `deno serve` may listen only on the port in its options, unless it has the permission for the whole network.
start_task() {
  if [[ $1 = 'deno serve '* && $1 != *[\;\&\|]* ]]; then
    sed -E 's/ --(port|host)[= ][^ ]+//g; s/^deno serve/& --port $PORT/' <<<"$1"
  else
    echo 'deno task start'
  fi
}

# Development tasks name the entry point and the unstable features that it needs.
entry_point_command() {
  local tasks declared file flags
  tasks="deno task start; deno task serve; deno task dev"
  mapfile -t declared < <(modules_of "$tasks" | grep -vE '(^|/)dev\.[jt]s$')
  flags=$(expand_tasks "$tasks" | grep -oE ' --unstable-[a-z-]+' | grep -v hmr | sort -u | tr -d '\n' || true)
  for file in "${declared[@]}" {,src/}{main,server,mod,index,app}.{ts,tsx,js}; do
    [ -f "$file" ] || continue
    if grep -qE "$listens" "$file"; then
      printf 'deno run -A%s %q\n' "$flags" "$file"
    elif grep -q '^export default' "$file" && { grep -qE '\bfetch\b *[:,}]|^\s*(async )?fetch *\(.*\{|ServeDefaultExport|new Hono\b' "$file" ||
      grep -qE "deno serve .*$file" <<<"$(expand_tasks "$tasks")"; }; then
      printf 'deno serve -A%s --port $PORT %q\n' "$flags" "$file"
    elif [[ " ${declared[*]} " = *" $file "* ]] && has_listening_module; then
      printf 'deno run -A%s %q\n' "$flags" "$file"
    else
      continue
    fi
    return 0
  done
  return 1
}

has_listening_module() {
  grep -rqE "$listens" --include='*.'{ts,tsx,js} --exclude='*[._]test.*' --exclude-dir={node_modules,vendor,.deno,dist} .
}

# Single-page apps serve index.html for every path; other sites have their own pages and 404 page.
built_site() {
  local directory
  for directory in "$(declared_root)" dist _site build out .output/public public; do
    [[ -n $directory && ./$directory/index.html -nt ${TMPDIR:-/tmp}/deno-build-started ]] || continue
    if [ -f "$directory/404.html" ] || [ -n "$(find "./$directory" -mindepth 2 -name index.html -print -quit)" ]; then
      printf '/runner/static %q\n' "$directory"
    else
      printf '/runner/static %q index.html\n' "$directory"
    fi
    return
  done
}
