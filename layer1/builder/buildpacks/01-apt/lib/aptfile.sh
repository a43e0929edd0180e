# shellcheck shell=bash
# Installs the Debian packages listed in the Aptfile, one per line, into /app/.apt, with the dependencies that the run
# image lacks. A line may also be the URL of a .deb file, or `:repo:` followed by a sources.list entry.

install_aptfile() {
  local cache=$cache/apt status packages urls url file count
  # Resolve dependencies against the run image, which has fewer packages than the build image.
  status=$(run_image_status)
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  mkdir -p "$work"/{state/lists/partial,none/partial,debs} "$cache/archives/partial"
  : >"$work/state/extended_states"
  step 'Installing packages from the Aptfile'
  read_aptfile
  fetch_packages
  for url in "${urls[@]}"; do
    file=$work/debs/$(basename "${url%%\?*}")
    download "$url" "$file" || fail "cannot download $url, which the Aptfile lists (see above)"
  done
  mkdir -p .apt .profile.d
  count=0
  for file in "$work"/debs/*.deb; do
    [ -f "$file" ] || continue
    if [ "${arch_name[debian]}" != amd64 ] && [ "$(dpkg-deb --field "$file" Architecture)" = amd64 ]; then
      fail "Aptfile: ${file##*/} is for amd64, but this cluster is ${arch_name[flynn]}: list its ${arch_name[debian]} package instead"
    fi
    dpkg -x "$file" .apt
    mv "$file" "$cache/archives/"
    count=$((count + 1))
  done
  echo "${packages[*]} ${urls[*]}: $count packages including dependencies"
  rm -rf .apt/usr/share/{doc,man,info,lintian,locale}
  write_aptfile_profile
}

read_aptfile() {
  local line
  packages=() urls=()
  debian_sources "$stack_suite" >"$work/sources.list"
  while IFS= read -r line || [ -n "$line" ]; do
    line=${line%%#*}
    read -r line <<<"$line" || true
    case $line in
      '') ;;
      :repo:*) echo "${line#:repo:}" >>"$work/sources.list" ;;
      http://* | https://*) urls+=("$line") ;;
      -*) fail "Aptfile: invalid package name $line" ;;
      *) read -ra words <<<"$line"; packages+=("${words[@]}") ;;
    esac
  done <Aptfile
}

apt() {
  apt-get -q=2 -o "Dir::Etc::SourceList=$work/sources.list" -o "Dir::State=$work/state" \
    -o "Dir::State::status=$status" -o "Dir::Cache=$cache" -o APT::Sandbox::User= -o Debug::NoLocking=1 \
    -o Acquire::Languages=none -o Acquire::Retries=2 -o Acquire::http::Timeout=20 -o APT::Install-Recommends=0 "$@"
}

# Downloads the packages into $work/debs, reusing cached ones.
fetch_packages() {
  local file
  [ "${#packages[@]}" -gt 0 ] || return 0
  apt update || fail 'cannot fetch the Debian package lists (see above)'
  # apt lists only files that are not downloaded yet, so an empty archive directory lists them all.
  apt -o "Dir::Cache::archives=$work/none" install --print-uris "${packages[@]}" >"$work/uris" || fail 'cannot resolve the packages in the Aptfile (see above)'
  apt install --yes --download-only "${packages[@]}" >/dev/null || fail 'cannot download the packages (see above)'
  while read -r _ file _; do
    if [ -f "$cache/archives/$file" ]; then mv "$cache/archives/$file" "$work/debs/"; fi
  done <"$work/uris"
  # Drop cached packages that are no longer needed.
  rm -rf "$cache"
  mkdir -p "$cache/archives"
}

write_aptfile_profile() {
  local machine=${arch_name[multiarch]} directories include=/app/.apt/usr/include
  directories=$(library_directories .apt /app/.apt)
  cat >.profile.d/000_apt.sh <<PROFILE
export PATH="/app/.apt/usr/bin:/app/.apt/usr/sbin:/app/.apt/usr/games:\$PATH"
export LD_LIBRARY_PATH="$directories\${LD_LIBRARY_PATH:+:\$LD_LIBRARY_PATH}"
PROFILE
  [ -n "${FLYNN_EXPORT:-}" ] || return 0
  cat .profile.d/000_apt.sh - >"$FLYNN_EXPORT" <<EXPORT
export CPATH="$include:$include/$machine\${CPATH:+:\$CPATH}"
export LIBRARY_PATH="$directories\${LIBRARY_PATH:+:\$LIBRARY_PATH}"
export PKG_CONFIG_PATH="/app/.apt/usr/lib/$machine/pkgconfig:/app/.apt/usr/lib/pkgconfig:/app/.apt/usr/share/pkgconfig"
EXPORT
}
