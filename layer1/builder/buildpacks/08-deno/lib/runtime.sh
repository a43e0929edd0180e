# shellcheck shell=bash
# Installs Deno, whose makers publish it in the npm registry. Sourced by bin/compile.

default_deno=2
deno_package=@deno/${arch_name[deno]}

requested_deno() {
  local requested
  requested=$(tool_version deno) || exit
  [ -n "$requested" ] || [ ! -f .dvmrc ] || requested=$(head -n 1 .dvmrc | tr -d '[:space:]')
  requested=${requested#v}
  [[ $requested =~ ^([0-9]+(\.[0-9]+){0,2})?$ ]] || fail "invalid Deno version \"$requested\": expected a number such as 2 or 2.5.6"
  echo "${requested:-$default_deno}"
}

install_deno() {
  local requested
  requested=$(requested_deno)
  provide --or "$(cut -d. -f1,2 <<<"$requested")" --hint 'change .dvmrc, .tool-versions or mise.toml' used deno Deno "$requested" \
    'deno_npm:the npm registry'
  deno_bin=$place/bin
  deno_version=$version
  export PATH=$deno_bin:$PATH
  dpkg --compare-versions "$deno_version" ge 2.3 || warn "Deno $deno_version ignores DENO_SERVE_ADDRESS: pass the variable PORT to Deno.serve"
}

# npm runs outside the project, whose package.json it may reject.
run_npm() { env -C "$TMPDIR" npm --cache "$TMPDIR/deno-npm" --fetch-retries=1 --no-update-notifier --loglevel=error "$@"; }

deno_npm_find() {
  run_npm view --json "$deno_package" versions | jq -r '.. | strings | select(test("^[0-9.]+$"))' | newest_of "$1"
}

deno_npm_install() {
  local archive
  archive=$(run_npm pack "$deno_package@$2")
  mkdir -p "$1/bin"
  tar -xf "$TMPDIR/$archive" -C "$1/bin" --strip-components=1 --no-same-owner package/deno
  chmod +x "$1/bin/deno"
}
