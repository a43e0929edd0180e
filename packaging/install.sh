#!/bin/sh
{
# Installs a Flynn server on Debian or Ubuntu, or the client on Linux or macOS. script/release fills in the values below.
# The outer braces make a partial download a syntax error, and only the last line runs anything.
set -eu

release_url='' release_version='' checksums='' sources='' download_script='' preflight_script=''
lock=/run/flynn-install.lock

usage() {
  cat <<TEXT
Usage: sudo sh -c "\$(curl -fsSL $release_url/install.sh || echo exit 1)" -- [OPTION]...

Without --client, downloads and verifies the packages, installs them, and runs \`flynn-host install\` with the other options.
  --version VERSION  install this version instead of the newest
  --no-start         only install the packages, for example on a host that will join a cluster
  --check            only check this machine
  --client           install only the client, version $release_version
  --dir DIR          with --client: the directory (default: /usr/local/bin if it is writable, else ~/.local/bin)
See $release_url/manual/ for the options of \`flynn-host install\`, such as --domain and --yes.
TEXT
}

# Usage: fail MESSAGE HINT [STATUS]
fail() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit "${3:-1}"
}

client_platform() {
  case $(uname -s):$(uname -m) in
    Linux:x86_64) echo linux_amd64 ;;
    Linux:aarch64 | Linux:arm64) echo linux_arm64 ;;
    Darwin:x86_64) echo darwin_amd64 ;;
    Darwin:arm64) echo darwin_arm64 ;;
    Linux:*) fail "there is no client for Linux on $(uname -m)" 'use a 64-bit system on amd64 or arm64' ;;
    *) fail "this script has no client for $(uname -s) on $(uname -m)" \
      "for Windows, download $release_url/$release_version/flynn_${release_version}_windows_amd64.exe" ;;
  esac
}

sha256() {
  if command -v sha256sum >/dev/null; then sha256sum; else shasum -a 256; fi | cut -d ' ' -f 1
}

install_client() {
  name=flynn_${release_version}_$(client_platform)
  command -v curl >/dev/null || command -v wget >/dev/null || fail 'neither curl nor wget is installed' 'install one of them'
  if [ -z "$directory" ]; then
    if [ -w /usr/local/bin ]; then directory=/usr/local/bin; else directory=$HOME/.local/bin; fi
  fi
  { mkdir -p -- "$directory" && work=$(mktemp "$directory/.flynn.XXXXXX"); } 2>/dev/null ||
    fail "cannot write to $directory" 'run this with sudo, or choose another directory with --dir'
  directory=$(CDPATH='' cd -- "$directory" && pwd)
  [ ! -d "$directory/flynn" ] || fail "$directory/flynn is a directory" 'choose another directory with --dir'
  # Some object stores read a plus sign as a space.
  url=$release_url/$(echo "$release_version/$name" | sed 's/+/%2B/g')
  if command -v curl >/dev/null; then curl -fsSL --retry 3 -o "$work" "$url"; else wget -q -O "$work" "$url"; fi ||
    fail "cannot download $url" 'check the network and the free disk space, and try again'
  echo "$checksums" | grep -qxF "$(sha256 <"$work")  $name" ||
    fail "$url does not match its checksum" 'try again; if the error persists, the file is damaged or was tampered with'
  chmod 755 "$work"
  mv -f "$work" "$directory/flynn"
  echo "Installed flynn $release_version in $directory."
  case :$PATH: in
    *":$directory:"*) [ "$(command -v flynn)" = "$directory/flynn" ] || echo "warning: $(command -v flynn) comes first in PATH" >&2 ;;
    *) echo "Add $directory to your PATH." ;;
  esac
}

installed_version() {
  dpkg-query --show --showformat='${db:Status-Status} ${Version}' "$1" 2>/dev/null | sed -n 's/^installed //p'
}

check_system() {
  # dpkg knows better than the kernel: a 32-bit system may run on a 64-bit one.
  case $(uname -s):$(command -v apt-get >/dev/null && dpkg --print-architecture) in
    Linux:amd64) ;;
    Linux:arm64) echo 'warning: arm64 servers are experimental' >&2 ;;
    Linux:armhf | Linux:armel | Linux:i386)
      fail "this is a 32-bit system ($(dpkg --print-architecture))" 'install the 64-bit version of the operating system' ;;
    *) fail 'a server requires Debian or Ubuntu on amd64 or arm64' 'to install the client on this machine, add --client' ;;
  esac
  [ "$(id -u)" = 0 ] || fail 'installing a server requires root' 'use sudo sh instead of sh, or add --client for the client'
}

# The checks that need no package. `flynn-host install` runs the others.
check_machine() {
  bash -c "$preflight_script
    check_ipv4 /proc/net
    check_kernel
    check_memory" </dev/null
  [ "$(df -Pm /usr | awk 'NR == 2 {print $4}')" -ge 3500 ] ||
    fail 'the packages need 3500 MB of free space in /usr' 'free some space and try again'
}

# Retries while another apt, such as that of a cloud image's first boot, has locked the lists: it does not wait for that lock.
update_package_lists() {
  attempts=60
  while ! LC_ALL=C apt-get update -qq >"$work/log" 2>&1 && grep -q 'Could not get lock' "$work/log" && [ $((attempts -= 1)) -gt 0 ]; do
    [ "$attempts" != 59 ] || echo 'waiting for another apt process to finish'
    sleep 5
  done
  # A failure is not final: the repository that failed may not be one that the dependencies come from.
  cat "$work/log" >&2
}

# Sets `holder` to a description of the process that holds the lock. Fails if it is stopped, because it would never release it.
find_lock_holder() {
  # /proc/locks names the flock command that took the lock, even after that has exited.
  pid=$(find /proc/[0-9]*/fd -lname "$lock" 2>/dev/null | sed 's|/fd/|/fdinfo/|' | xargs -r grep -ls '^lock:' | cut -d / -f 3 | sort -n | head -n 1)
  holder='another process'
  name=$(cat "/proc/${pid:-0}/comm" 2>/dev/null) || return 0
  holder="process $pid ($name)"
  grep -qs '^State:.T' "/proc/$pid/status" || return 0
  children=$(grep -ls "^PPid:.$pid\$" /proc/[0-9]*/status | cut -d / -f 3 | tr '\n' ' ')
  fail "another installation is suspended: $holder holds $lock" "run \"sudo kill -KILL $children$pid\", then run this command again"
}

install_packages() {
  exec 9>"$lock"
  if ! flock --nonblock 9; then
    find_lock_holder
    fail "another installation is in progress: $holder holds $lock" 'wait until it has finished'
  fi
  # The path is fixed, so that the next run removes what a killed one left.
  work=/var/cache/flynn-install
  rm -rf "$work"
  mkdir -m 755 "$work"
  echo "$sources" >"$work/release.sources"
  [ ! -e /etc/flynn/release.sources ] || cp /etc/flynn/release.sources "$work"
  version=$(sh -c "$download_script" download.sh "$work/release.sources" "$work" "$version" 9>&-)
  echo "installing Flynn $version; this can take several minutes"
  export DEBIAN_FRONTEND=noninteractive
  update_package_lists
  # A power cut may have interrupted dpkg. If another dpkg is running instead, apt waits for it.
  dpkg --configure --pending >"$work/log" 2>&1 9>&- || true
  if ! apt-get install --yes --no-remove -o DPkg::Lock::Timeout=600 "$work"/*.deb >"$work/log" 2>&1 9>&-; then
    tail -n 20 "$work/log" >&2
    fail 'apt cannot install the packages' 'correct the error above, and run this command again'
  fi
  # The device disappears with its namespace. The recommendations of wireguard-tools can include another kernel.
  if unshare --net ip link add probe type wireguard 2>/dev/null &&
    ! apt-get install --yes --no-remove --no-install-recommends -o DPkg::Lock::Timeout=600 wireguard-tools >"$work/log" 2>&1 9>&-; then
    tail -n 20 "$work/log" >&2
    echo 'warning: apt cannot install wireguard-tools, which a cluster of several hosts needs' >&2
  fi
  rm -rf "$work"
  work=''
  exec 9>&-
}

# Runs a command under the lock, which `flynn install` also waits for.
exclusively() {
  if ! flock --nonblock "$lock" true; then
    find_lock_holder
    echo "waiting for another installation to finish: $holder holds $lock"
  fi
  # With --close, the daemon does not inherit the lock.
  flock --close "$lock" "$@"
}

install_server() {
  export PATH="$PATH:/usr/sbin:/sbin"
  check_system
  installed=$(installed_version flynn)
  # Replacing the package of one host would bypass the cluster's update and its rollback.
  [ -z "$installed" ] || [ "${version:-$installed}" = "$installed" ] ||
    fail "version $installed is installed, not $version" \
      'update with "flynn-host update"; if this host runs no platform yet, run "apt-get remove flynn" first'
  if [ -z "$installed" ]; then
    check_machine
    [ "$check" = no ] || { echo 'The kernel, memory and disk are suitable. The installation checks the rest.' && return; }
    install_packages </dev/null
  elif [ -z "$(installed_version flynn-build)" ] && [ ! -e /etc/flynn/host.json ] && [ "$check" = no ]; then
    version=$installed
    install_packages </dev/null
  else
    echo "Flynn $installed is already installed; \"flynn-host update\" updates it."
  fi
  [ "$start" = yes ] || return 0
  # Standard input may be this script, so the prompts read from the terminal if there is one.
  if (: </dev/tty) 2>/dev/null; then input=/dev/tty; else input=/dev/null; fi
  exclusively /usr/bin/flynn-host install "$@" <"$input"
}

main() {
  client=no start=yes check=no version='' directory='' work=''
  # Without "--" after the script, `sh -c` takes the first option as the script's name.
  case $0 in --?* | -[!-]) set -- "$0" "$@" ;; esac
  # Removes this script's options from the arguments.
  left=$#
  while [ "$left" -gt 0 ]; do
    argument=$1 left=$((left - 1))
    shift
    case $argument in
      --version | --dir)
        [ "$left" -gt 0 ] || fail "$argument needs a value" 'see --help' 2
        argument=$argument=$1 left=$((left - 1))
        shift ;;
    esac
    case $argument in
      --version= | --dir=) fail "${argument%=} needs a value" 'see --help' 2 ;;
      --version=*) version=${argument#*=} ;;
      # Shells do not expand a tilde after an option's equals sign.
      --dir=~/*) directory=$HOME/${argument#*/} ;;
      --dir=*) directory=${argument#*=} ;;
      --client) client=yes ;;
      --no-start) start=no ;;
      --check) check=yes && set -- "$@" --check ;;
      -h | --help) usage && exit ;;
      *) set -- "$@" "$argument" ;;
    esac
  done
  trap 'rm -rf "$work"' EXIT
  trap 'exit 130' HUP INT TERM
  if [ "$client" = yes ]; then
    [ "$start" = yes ] || set -- --no-start
    [ $# -eq 0 ] || fail "$1 cannot be used with --client" 'see --help' 2
    [ "${version:-$release_version}" = "$release_version" ] ||
      fail "this script installs the client $release_version" "for version $version, use $release_url/$version/install.sh" 2
    install_client
  else
    [ -z "$directory" ] || fail '--dir requires --client' 'for the data directory of a server, use --data-dir' 2
    [ "$start" = yes ] || [ $# -eq 0 ] || fail "$1 cannot be used with --no-start" 'give it to "flynn-host install" or "flynn-host join"' 2
    install_server "$@"
  fi
}
}
{ main "$@"; }
