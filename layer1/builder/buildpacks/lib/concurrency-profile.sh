# shellcheck shell=bash
# The profile that sets WEB_CONCURRENCY. The servers of several languages read that variable, so an app has only one such
# profile: a later buildpack replaces or removes it. Heroku's buildpacks share a file of this name for the same reason.

concurrency_profile=.profile.d/WEB_CONCURRENCY.sh

# Usage: write_concurrency_profile MEGABYTES_PER_PROCESS [MAXIMUM]. The job's shell expands the first argument.
# With four processes of 12 connections, a job and its replacement stay within the 100 of a shared database server.
write_concurrency_profile() {
  mkdir -p .profile.d
  {
    cat "$packs/lib/web-concurrency.sh"
    echo "flynn_web_concurrency \"$1\" 1 ${2:-4}"
  } >"$concurrency_profile"
}

# Node.js writes the profile for its own default command, also if it only builds the assets of another language's app.
remove_node_concurrency_profile() { [ -n "$(web_command .)" ] || rm -f "$concurrency_profile"; }
