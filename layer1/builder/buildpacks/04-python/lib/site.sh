# shellcheck shell=bash
# Builds static sites with MkDocs, Zensical, Pelican and Sphinx. Sourced in the app's directory.

site_configuration() {
  local file
  for file in zensical.toml mkdocs.{yml,yaml} pelicanconf.py {,source/,doc/,docs/,doc/source/,docs/source/}conf.py; do
    [ -f "$file" ] || continue
    if [[ ${file##*/} != conf.py ]] || compgen -G "${file%conf.py}index.*" >/dev/null; then echo "$file"; return; fi
  done
}

# The packages that can build a configuration file.
site_generators() {
  case $1 in
    zensical.toml) echo zensical ;;
    mkdocs.*) echo mkdocs zensical ;;
    pelicanconf.py) echo pelican ;;
    *) echo sphinx ;;
  esac
}

# Prints the first of the packages that is installed.
first_installed() {
  local name
  for name in "$@"; do
    if has_package "$name"; then echo "$name"; return; fi
  done
}

# Usage: install_site_dependencies GENERATOR…. Generators are often in a development group, or in a file of their own.
install_site_dependencies() {
  local file names source
  names=$(any_of "$@")
  source=$(dependency_source)
  use_download_cache
  for file in {doc,docs}/requirements.txt requirements[-_]{docs,dev}.txt; do
    if grep -qsiE "^($names|furo|myst)" "$file"; then uv pip install --no-config -r "$file"; return; fi
  done
  if [ "$source" = poetry.lock ] && grep -qiE "^name = \"($names)\"" poetry.lock; then
    run_tool poetry install --no-interaction --no-ansi --all-groups --all-extras --no-root
  elif [ "$source" = uv.lock ] && grep -qiE "^name = \"($names)\"" "$(find_upwards test -f uv.lock)/uv.lock"; then
    uv sync --frozen --all-groups --all-extras --python "$python"
  elif [ "$source" = pyproject.toml ] && grep -qiE "[\"']($names)" pyproject.toml; then
    uv sync --all-groups --all-extras --python "$python"
  fi
}

# Usage: documents_an_app CONFIGURATION. Whether the site is the documentation of a program, and must not replace it.
documents_an_app() {
  case $kind in
    none) [[ $1 = doc*/* && -f app.json ]] ;;
    problem) [[ $target != *'only prints text'* ]] ;;
    # MkDocs reads its macros from this file.
    script) ! grep -qs '^def define_env' main.py ;;
    *) return 0 ;;
  esac
}

# Builds the site of a project that has no server. Sets $kind to site, and $target to the output directory.
build_site() {
  local file generators generator output command
  file=$(site_configuration)
  if [ -z "$file" ] || documents_an_app "$file"; then return 0; fi
  read -ra generators <<<"$(site_generators "$file")"
  [ -n "$(first_installed "${generators[@]}")" ] || install_site_dependencies "${generators[@]}"
  generator=$(first_installed "${generators[@]}")
  case $generator in
    mkdocs | zensical)
      output=$(sed -nE "s/^site_dir *[:=] *[\"']?([^\"'#]*[^\"'#[:space:]]).*/\1/p" "$file")
      output=${output:-site}
      command=("$generator" build --config-file "$file") ;;
    pelican)
      # Git does not keep the empty directory that pelican-quickstart creates.
      mkdir -p content
      [ ! -f publishconf.py ] || file=publishconf.py
      output=output
      command=(pelican --settings "$file" --output "$output") ;;
    sphinx)
      output=_build/html
      command=(sphinx-build -b html -d "$TMPDIR/doctrees" "$(dirname "$file")" "$output") ;;
    *)
      cannot_work "Cannot build the site of $file, because ${generators[0]} is not among the dependencies: $(add_advice "${generators[0]}")"
      return ;;
  esac
  step "Building the site (${command[*]})"
  if "${command[@]}"; then
    kind=site target=$output import_path=
  else
    cannot_work "$generator failed (see above)"
  fi
}

# Only a site without a release command or other buildpacks is certain to run no Python.
needs_python() { [ "$kind" != site ] || [ -f Procfile ] || [ -f app.json ] || [ "${FLYNN_SELECTED:-}" = true ]; }

# Keeps the runtimes for the next build, but out of the app's jobs.
remove_python() {
  discard .venv
  sed -nE '/^(python|uv) /p' "$FLYNN_RUNTIMES/used" >>"$FLYNN_RUNTIMES/tools"
  sed -i -E '/^(python|uv) /d' "$FLYNN_RUNTIMES/used"
}
