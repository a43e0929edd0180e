# shellcheck shell=bash
# Part of an app's slug: derives the number of server processes from the job's memory limit when the job starts.

# Usage: flynn_web_concurrency MEGABYTES_PER_PROCESS MINIMUM MAXIMUM. Exports WEB_CONCURRENCY, unless the app has set it.
flynn_web_concurrency() {
  local file limit='' count=$2
  [ -z "${WEB_CONCURRENCY:-}" ] || return 0
  for file in /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes; do
    [ ! -r "$file" ] || read -r limit <"$file"
  done
  # Without a limit, the file has `max` or a number of 19 digits.
  if [[ $limit =~ ^[0-9]{1,18}$ && $1 =~ ^[1-9][0-9]{0,8}$ ]]; then count=$((limit / 1048576 / $1)); fi
  export WEB_CONCURRENCY=$((count < $2 ? $2 : count > $3 ? $3 : count))
}
