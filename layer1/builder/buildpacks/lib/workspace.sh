# shellcheck shell=bash
# Apps that are members of a workspace. With PROJECT_PATH, the builder makes that directory the slug's root and leaves
# the rest of the repository in $TMPDIR/repository. If the app needs the rest or its lock file, the slug gets the whole
# repository instead, and jobs start in the app's directory.

# Prints the app's directory, given the slug's root.
app_directory() {
  if [ -f "$1/.flynn/project" ]; then echo "$1/$(cat "$1/.flynn/project")"; else echo "$1"; fi
}

# Usage: find_upwards TEST…. Prints the nearest directory from $build up to $top in which the command succeeds.
find_upwards() {
  local directory=$build
  until (cd "$directory" && "$@") >/dev/null 2>&1; do
    [ "$directory" != "$top" ] || return 0
    directory=${directory%/*}
  done
  echo "$directory"
}

restore_workspace() {
  local rest=$TMPDIR/repository project reason name
  [ -d "$rest" ] && [ -n "${PROJECT_PATH:-}" ] || return 0
  read -r project <<<"$PROJECT_PATH"
  project=$(realpath -m --relative-to="$rest" "$rest/$project")
  case ${PROJECT_WORKSPACE:-} in
    true) reason='PROJECT_WORKSPACE is true' ;;
    false) reason= ;;
    '') reason=$(python3 -I "$packs/lib/workspace.py" "$top" "$rest" "$project" "${env_dir:-}") ;;
    *) fail "invalid PROJECT_WORKSPACE \"$PROJECT_WORKSPACE\": expected true or false" ;;
  esac
  if [ -z "$reason" ]; then
    rm -rf "$rest"
    return 0
  fi
  echo "Including the whole repository, because $reason. Jobs start in /app/$project."
  mkdir -p "$rest/$project" .profile.d
  # The platform reads these at the slug's root.
  rm -rf "${rest:?}"/{Procfile,.profile,.profile.d,.apt,.flynn}
  find . -mindepth 1 -maxdepth 1 ! -name .profile.d ! -name .apt -exec mv -t "$rest/$project" {} +
  find "$rest" -mindepth 1 -maxdepth 1 -exec mv -t . {} +
  rmdir "$rest"
  [ ! -f "$project/Procfile" ] || cp "$project/Procfile" .
  for name in .profile.d .apt; do
    [ ! -d "$name" ] || ln -sr "$name" "$project/$name"
  done
  mkdir .flynn
  echo "$project" >.flynn/project
  # This is the last profile, because the others are sourced by relative paths.
  printf 'cd %q\n' "$top/$project" >.profile.d/zzzz_project.sh
}
