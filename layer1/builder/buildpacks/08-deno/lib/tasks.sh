# shellcheck shell=bash
# Reads the tasks of the Deno project in the current directory.

# Prints deno.json or deno.jsonc as JSON. Both may have comments and trailing commas.
deno_settings() {
  { cat deno.json || cat deno.jsonc || true; } 2>/dev/null | jq -Rs '"(?<text>\"(\\\\.|[^\"\\\\])*\")" as $string |
    ltrimstr("\ufeff") | gsub($string + "|//[^\n]*|/\\*[\\s\\S]*?\\*/"; .text // "") | gsub($string + "|,(?=\\s*[]}])"; .text // "") |
    if test("\\S") then fromjson else {} end'
}

# Prints a task's command after those that it depends on. Scripts of package.json are tasks too.
task() {
  deno_settings 2>/dev/null | jq -r --arg name "$1" '.tasks[$name] // empty |
    if type == "object" then [(.dependencies[]? | "deno task \(.)"), .command // empty] | join(" && ") else . end' |
    grep . || package_script "$1"
}

# Usage: expand_tasks COMMAND [DEPTH]. Prints the command and the tasks that it runs, one per line.
expand_tasks() {
  local depth=${2:-0} name
  echo "$1"
  [ "$depth" -lt 4 ] || return 0
  while read -r name; do
    expand_tasks "$(task "${name##* }")" $((depth + 1))
  done < <(grep -oE 'deno task( -[^ ]+)* [A-Za-z0-9:_.-]+' <<<"$1" || true)
}

is_development_command() {
  grep -qE -e '--(watch|(unstable-)?hmr)\b|[ /]dev\.[jt]s *($|[;&|])|(task|vite|astro|next|nuxt) (dev|preview)\b' \
    -e '(^| |npm:)vite(@[^ ]+)? *($|-|[;&|])|lume.* (-s|--serve)\b' <<<"$(expand_tasks "$1")"
}

# Usage: modules_of COMMAND. Prints the file or package that each of its deno commands runs.
modules_of() {
  local words word
  while read -ra words; do
    for word in "${words[@]}"; do
      if [[ $word =~ ^(npm|jsr|https?): || ($word =~ \.[cm]?[jt]sx?$ && -f $word) ]]; then
        echo "$word"
        break
      fi
    done
  done < <(expand_tasks "$1" | tr -d "\"'" | grep -oE '\bdeno [^;&|]*' | grep -vE '^deno (task|test|bench|eval) ' || true)
}
