# shellcheck shell=bash
# Recognizes the projects that no buildpack builds, in the current directory.

project_kind() {
  # Visual Studio also writes solutions for other languages.
  if has_file '*.csproj' '*.fsproj' || grep -qsE '\.(cs|fs)proj' ./*.sln ./*.slnx; then echo .NET
  elif [ -f mix.exs ]; then echo Elixir
  elif is_jekyll_site; then echo Jekyll
  elif [ -f zola.toml ] || { grep -qsE '^base_url *=' config.toml && has_file content templates themes; }; then echo Zola
  fi
}

# Hexo's settings have the same name, but it has a package.json.
is_jekyll_site() {
  has_file _config.{yml,yaml,toml} || return 1
  grep -qsE "^[[:space:]]*gem[ (]+[\"'](jekyll|github-pages)" Gemfile ||
    { ! has_file package.json requirements.txt pyproject.toml && has_file _posts _layouts index.md index.markdown; }
}

# Whether the app runs without the missing toolchain.
runs_without_toolchain() {
  local tools='dotnet|mix|elixir|iex|zola' path
  if brings_tool "$tools" || has_committed_site || has_server_code; then return 0; fi
  if has_own_processes; then
    # The releases of Mix and .NET are in these directories.
    path=$(grep -oE '_build|bin/publish' Procfile | head -n 1 || true)
    [ -e "${path:-.}" ] && ! runs_tool "$tools" "$(grep -v '^#' Procfile)"
  elif has_procfile .; then
    [ -n "$(package_script build)" ] && ! runs_tool "$tools" "$(package_script build)"
  else
    { is_node_app . && ! runs_tool "$tools|jekyll" "$(package_script start)"; } || { [ -f package.json ] && [ -f server.js ]; }
  fi
}
