# shellcheck shell=bash
# Installs the extended edition of Hugo. Sourced by bin/compile.

hugo_mirror() { echo "${HUGO_MIRROR:-https://github.com/gohugoio/hugo/releases}"; }

# Version managers put the edition before the number.
requested_hugo() {
  local requested=${HUGO_VERSION:-}
  [ -n "$requested" ] || requested=$(tool_version hugo hugo-extended) || exit
  requested=$(sed -E 's/^extended([_-]withdeploy)?[_-]//; s/^v//; s/^latest$//' <<<"$requested")
  [[ $requested =~ ^([0-9]+\.[0-9]+(\.[0-9]+)?)?$ ]] || fail "invalid Hugo version \"$requested\": expected a number such as 0.160.1"
  echo "$requested"
}

install_hugo() {
  local requested
  requested=$(requested_hugo)
  provide --or "$(cut -d. -f1,2 <<<"$requested")" --hint 'set HUGO_VERSION to another release' tools hugo Hugo "$requested" \
    "hugo_official:$(host_of "$(hugo_mirror)")" hugo_conda:conda-forge
  export PATH=$place/bin:$PATH HUGO_CACHEDIR=${HUGO_CACHEDIR:-$cache/hugo}
  [ -n "$requested" ] || advise_if 'deprecated in Hugo|not compatible with this Hugo|function "[^"]*" not defined' \
    "Hugo $version was chosen by default. To use another version, run 'flynn env set HUGO_VERSION=VERSION'."
}

# The releases have no index. The page of the latest one redirects to its tag.
latest_hugo() {
  local url
  url=$(curl -fsS --head --connect-timeout 5 --max-time 20 -o /dev/null -w '%{redirect_url}' "$(hugo_mirror)/latest") || return
  [[ $url =~ /v([0-9.]+)$ ]] || { echo 'cannot find the latest release: set HUGO_VERSION' >&2; return 1; }
  echo "${BASH_REMATCH[1]}"
}

# Prints the version, the checksum and the archive's name. For a minor version, it tries each patch release in turn.
hugo_official_find() {
  local candidates=("$1") candidate checksums found=''
  case $1 in
    '') candidates[0]=$(latest_hugo) ;;
    *.*.*) ;;
    *) candidates=("$1".{0..19}) ;;
  esac
  for candidate in "${candidates[@]}"; do
    checksums=$(download_release "$(hugo_mirror)/download/v$candidate/hugo_${candidate}_checksums.txt")
    checksums=$(grep -m 1 -E " hugo_extended_${candidate}_(${arch_name[hugo]})\.tar\.gz\$" <<<"$checksums") || break
    found="$candidate $checksums"
  done
  echo "$found"
}

hugo_official_install() {
  download_verified "$(hugo_mirror)/download/v$2/$4" "$1.archive" "$3"
  mkdir -p "$1/bin"
  tar -xf "$1.archive" -C "$1/bin" --no-same-owner hugo
}

hugo_conda_find() { conda_find hugo newest_of "$1"; }

hugo_conda_install() { conda_install "$@"; }
