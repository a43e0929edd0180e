# shellcheck shell=bash
# Part of a Python app's profile: changes postgres:// in all variables to postgresql://, which SQLAlchemy requires.
for flynn_name in $(compgen -e); do
  if [[ ${!flynn_name:-} = postgres://* ]]; then export "$flynn_name=postgresql://${!flynn_name#postgres://}"; fi
done
unset flynn_name
