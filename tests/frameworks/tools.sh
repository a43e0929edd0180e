# shellcheck shell=bash
# Installs the runtimes and package managers that the generators need into $FLYNN_CACHE.

no_telemetry=(DO_NOT_TRACK=1 NEXT_TELEMETRY_DISABLED=1 NUXT_TELEMETRY_DISABLED=1 ASTRO_TELEMETRY_DISABLED=1 NG_CLI_ANALYTICS=false
  YARN_ENABLE_TELEMETRY=0 GRADIO_ANALYTICS_ENABLED=False STREAMLIT_BROWSER_GATHER_USAGE_STATS=false DENO_NO_UPDATE_CHECK=1)

# Node.js and Python need shared libraries, so whole packages are unpacked, unlike in script/conda-tool.
install_runtimes() {
  local package sha256
  while read -r package sha256; do
    curl -fsSL --retry 3 --connect-timeout 10 --max-time 600 -o "$1/package" \
      "https://conda.anaconda.org/conda-forge/linux-64/$package.conda"
    sha256sum --check --quiet <<<"$sha256  $1/package"
    unzip -p "$1/package" "pkg-$package.tar.zst" | tar --zstd -x -C "$1"
  done <"$suite/conda-packages.txt"
  rm "$1/package"
}

# Yarn 4 has a directory of its own, because Yarn 1 has the same command.
install_managers() {
  local npm_install=(command npm install --global --no-audit --no-fund --loglevel=error)
  "${npm_install[@]}" --prefix "$1" "$(pin pnpm@latest)" "$(pin yarn@latest)" "$(pin bun@latest)"
  "${npm_install[@]}" --prefix "$1/yarn4" "$(pin @yarnpkg/cli-dist@latest)"
  python3 -m venv "$1/venv"
  "$1/venv/bin/pip" install --quiet --no-compile "$(pin uv)" "$(pin poetry)"
  ln -s ../venv/bin/{uv,poetry} "$1/bin"
}

# Usage: install_once DIRECTORY STAMP FUNCTION. Installs again when the stamp changes.
install_once() (
  flock 9
  [ "$(cat "$1/complete" 2>/dev/null)" != "$2" ] || return 0
  rm -rf "$1"
  mkdir -p "$1"
  "$3" "$1"
  echo "$2" >"$1/complete"
) 9>"$1.lock"

# Puts the tools on PATH, with a home directory for their caches and with telemetry off.
use_tools() {
  local stamp
  tools=${FLYNN_CACHE:-/var/cache/flynn}/tools/frameworks
  managers=$tools/managers${newest:+-newest}
  mkdir -p "$tools/home"
  export HOME=$tools/home PATH=$managers/bin:$tools/runtimes/bin:$PATH
  export SSL_CERT_FILE=${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}
  export "${no_telemetry[@]}" npm_config_yes=true npm_config_audit=false npm_config_fund=false npm_config_update_notifier=false
  export PYTHONDONTWRITEBYTECODE=1 PIP_DISABLE_PIP_VERSION_CHECK=1 UV_PYTHON_DOWNLOADS=never POETRY_KEYRING_ENABLED=false
  # With this variable, pnpm and Yarn refuse to write a lock file.
  unset CI GITHUB_ACTIONS
  stamp=$(sha256sum <"$suite/conda-packages.txt")
  install_once "$tools/runtimes" "$stamp" install_runtimes
  stamp+=$(grep -E '^(pnpm|yarn|bun|@yarnpkg/cli-dist|uv|poetry)[@=]' "$suite/versions.txt")
  install_once "$managers" "$stamp${newest:+$(date +%F)}" install_managers
}
