# shellcheck shell=bash
# For buildpacks whose result is a static site.

# Leaves packages and runtimes out of the slug, unless a process or another buildpack may need them. The runtimes are
# still kept for the next build.
keep_only_the_site() {
  [ "${FLYNN_SELECTED:-}" != true ] && [ ! -f app.json ] || return 0
  ! grep -sE '^[[:space:]]*[A-Za-z0-9_-]+[[:space:]]*:' Procfile | grep -qv /runner/static || return 0
  discard node_modules
  rm -rf .deno .profile.d/{nodejs,deno}.sh
  [ -f "$FLYNN_RUNTIMES/used" ] || return 0
  cat "$FLYNN_RUNTIMES/used" >>"$FLYNN_RUNTIMES/tools"
  : >"$FLYNN_RUNTIMES/used"
}
