# shellcheck shell=bash disable=SC2034
# The steps of `flynn install` on one host. bash reads script/preflight.sh, whose variables are set here, and this file
# from standard input. The arguments select a step. Lines that start with "flynn:" are facts for the client; all other
# output is shown to the user. Every step can be repeated.

set -u
export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin DEBIAN_FRONTEND=noninteractive
data_dir=/var/lib/flynn
program=/usr/bin/flynn-host
purge="flynn-host teardown; rm -r $data_dir /etc/flynn"
# Holds the upload, and then a file with its checksum and version: "installed" or "installed-build". For a
# release, it holds the download, and the file "pending" with the version while apt installs it.
uploads=/var/lib/flynn-install
# The WireGuard key's files, with .key and .pub. `flynn-host install` gives the private key to the daemon, and deletes it.
wireguard=$data_dir/wireguard-install
# The steps prepare and unpack take another name as their second argument.
export package=flynn

fact() { printf 'flynn:%s=%s\n' "$1" "${2//$'\n'/ }"; }

# Reports each line of standard input.
facts() {
  local line
  while IFS= read -r line; do fact "$1" "$line"; done
}

installed_version() { dpkg-query --show --showformat='${db:Status-Status} ${Version}' "$package" 2>/dev/null | sed -n 's/^installed //p'; }

# The checksum of the uploaded package, if that is still the installed one.
installed_checksum() { awk -v version="$(installed_version)" '$2 "" == version {print $1}' "$uploads/installed${package#flynn}" 2>/dev/null; }

source_address() { ip -4 -o route get "$1" 2>/dev/null | sed -n 's/.* src \([0-9.]*\).*/\1/p'; }

# Not the kernel's: a 32-bit system can run on a 64-bit kernel, as Raspberry Pi OS does.
architecture() { dpkg --print-architecture 2>/dev/null; }

check_system() {
  command -v apt-get >/dev/null || fail 'apt-get was not found: Debian or Ubuntu is required'
  [[ $(architecture) =~ ^(amd64|arm64)$ ]] || fail "its architecture is $(architecture): amd64 or arm64 is required"
  command -v ip >/dev/null || fail 'ip was not found: run apt-get install iproute2'
}

# The upload, its unpacked files and the imported images exist at the same time.
check_space() {
  local directory device needed free
  local -A sums=()
  for needed in "$uploads:$package_mb" "/usr:$((package_mb * 5))" "$data_dir:$([ -d "$data_dir/layers" ] && echo 0 || echo 3000)"; do
    directory=$(existing "${needed%:*}")
    read -r device free < <(df -Pm "$directory" | awk 'NR == 2 {print $1, $4}')
    sums[$device]=$((${sums[$device]:-0} + ${needed#*:}))
    [ "$free" -ge "${sums[$device]}" ] || fail "$directory has $free MB free, but ${sums[$device]} MB are required: free up space"
  done
}

# Changes nothing. Arguments: domain, HTTP port, HTTPS port, and the package's checksum (or "release") and size in MB.
step_inspect() {
  local check problem name
  domain=$1 http_port=${2:-$(kept http-port)} https_port=${3:-$(kept https-port)} package_mb=$5
  # The client chooses and checks the address.
  : "${http_port:=80}" "${https_port:=443}" "${external_ip:=127.0.0.1}"
  [ "$(installed_checksum)" != "$4" ] || package_mb=0
  [ "$4" != release ] || [ -z "$(installed_version)" ] || package_mb=0
  # Machines that were cloned from one image share /etc/machine-id.
  fact machine "$(cat /proc/sys/kernel/random/boot_id) $(readlink /proc/self/ns/net)"
  fact hostname "$(uname -n)"
  fact architecture "$(architecture)"
  fact host-id "$(cat "$data_dir/host-id" 2>/dev/null)"
  fact default-address "$(source_address 192.0.2.1)"
  ip -4 -o address show scope global 2>/dev/null | awk '{sub("/.*", "", $4); print $4}' | facts address
  fact version "$(installed_version)"
  fact checksum "$(installed_checksum)"
  [ -n "$(kept domain)" ] || fact pending-version "$(cat "$uploads/pending" 2>/dev/null)"
  for name in domain peer-ips external-ip backup; do fact "$name" "$(kept "$name")"; done
  if [ -e "$data_dir/host.redb" ] || grep -qs -e --peer-ips /etc/flynn/host.json; then fact has-state yes; fi
  [ ! -e "$data_dir/bootstrap.json" ] || fact has-bootstrap yes
  [ -z "$(holder 1111)" ] || fact runs-discoverd yes
  # The device disappears with its network namespace.
  if unshare --net ip link add probe type wireguard 2>/dev/null; then fact has-wireguard yes; fi
  fact wireguard-key "$(cat "$wireguard.pub" 2>/dev/null)"
  # The daemon will open its ports in these rules.
  if iptables -S INPUT 2>/dev/null | grep -Eq '^-P INPUT DROP|^-A INPUT -j (DROP|REJECT)'; then fact has-firewall yes; fi
  for check in check_system check_options check_kernel check_memory check_space check_ports; do
    problem=$("$check" 2>&1) || fact problem "${problem#ERROR: }"
  done
}

# Changes nothing. What an earlier run began to install or restore here.
step_begun() {
  local name
  for name in domain backup-name http-port https-port; do fact "$name" "$(kept "$name")"; done
  fact default-address "$(source_address 192.0.2.1)"
}

# Changes nothing. Arguments: the other hosts' addresses. A refused connection shows that packets arrive.
step_probe() {
  local peer result
  for peer; do
    fact "source-$peer" "$(source_address "$peer")"
    # shellcheck disable=SC2016 # the inner shell expands it
    result=$(timeout 5 bash -c ': <>"/dev/tcp/$1/1113"' - "$peer" 2>&1) || [[ $result == *refused* ]] ||
      fact "unreachable-$peer" "$(result=${result##*: } && echo "${result:-timed out}")" &
  done
  wait
}

# Runs a command once that of an interrupted run, which continues without its connection, has finished.
exclusively() {
  local lock=/run/flynn-install.lock
  flock --nonblock "$lock" true || echo 'waiting for an earlier run to finish'
  # With --close, the daemon does not inherit the lock.
  flock --close --timeout 1800 --conflict-exit-code 75 "$lock" "$@" && return 0
  [ $? != 75 ] || fail "an earlier run has not finished after 30 minutes: stop the process that has locked $lock"
  return 1
}

# Reports where the upload of the package with this checksum continues. Other uploads are deleted.
step_prepare() {
  package=${2:-flynn}
  exclusively true || exit
  [ "$(installed_checksum)" != "$1" ] || return 0
  mkdir -p "$uploads" && find "$uploads" -name '*.deb' ! -name "$1.deb" -delete && touch "$uploads/$1.deb" || exit
  fact file "$uploads/$1.deb"
  fact size "$(stat -c %s "$uploads/$1.deb")"
}

step_unpack() {
  local file=$uploads/$1.deb
  package=${2:-flynn}
  if ! sha256sum --check --status <<<"$1  $file"; then
    rm -f "$file"
    fail 'the uploaded package is damaged, and was deleted'
  fi
  [ "$(dpkg-deb --field "$file" Package Architecture | xargs)" = "Package: $package Architecture: $(architecture)" ] ||
    fail "the file is not the package $package for $(architecture)"
  export -f install_package apt_install installed_version
  # shellcheck disable=SC2016 # the inner shell expands it
  exclusively bash -c 'install_package "$@"' - "$uploads" "$1"
}

install_package() {
  apt_install "$1" "$1/$2.deb" || return
  echo "$2 $(installed_version)" >"$1/installed${package#flynn}"
  rm -f "$1/$2.deb" "$1/pending"
}

# Arguments: a directory for the log, and the packages. dpkg would be killed by writing to a closed connection.
apt_install() {
  local install=(apt-get install --yes --no-remove --reinstall --allow-downgrades -o DPkg::Lock::Timeout=600 "${@:2}")
  # New machines have no package lists, and a power cut may have interrupted dpkg.
  if ! { "${install[@]}" || { dpkg --configure -a; apt-get update; "${install[@]}"; }; } >"$1/apt.log" 2>&1; then
    tail -n 20 "$1/apt.log"
    return 1
  fi
}

# Runs packaging/download.sh with the host's mirror, or else the client's source. The client sets both variables.
# Usage: download --versions | download DIRECTORY VERSION
# shellcheck disable=SC2154
download() (
  sources=$(mktemp) || exit
  trap 'rm -f "$sources"' EXIT
  printf '%s\n' "$release_sources" >"$sources"
  file=/etc/flynn/release.sources
  [ -e "$file" ] || [ -L "$file" ] || file=$sources
  if [ "$1" = --versions ]; then set -- "$1" "$file"; else set -- "$file" "$@"; fi
  sh -c "$download_script" download.sh "$@"
)

# Changes nothing. Reports the versions that this host can download, newest first.
step_releases() {
  local versions
  versions=$(download --versions) || exit
  facts release <<<"$versions"
}

step_release() {
  export -f install_release architecture download apt_install installed_version
  # shellcheck disable=SC2016 # the inner shell expands it
  exclusively bash -c 'install_release "$@"' - "$uploads" "$1"
}

install_release() {
  local status=0
  # An earlier run may have finished without its connection.
  [ "$(installed_version)" != "$2" ] || [ -e "$1/pending" ] || return 0
  download "$1/release" "$2" >/dev/null && echo "$2" >"$1/pending" &&
    apt_install "$1" "$1"/release/{flynn,flynn-build}"_$2_$(architecture).deb" && rm "$1/pending" || status=1
  rm -rf "$1/release"
  return "$status"
}

# Installs wireguard-tools. With the argument "key", also reports a public key, unless this host cannot use it.
step_wireguard() {
  local log private public
  if ! command -v wg >/dev/null; then
    log=$(mktemp -d) || exit
    # Its recommended packages can include another kernel.
    apt_install "$log" --no-install-recommends wireguard-tools || fail 'cannot install wireguard-tools: fix this, or pass --no-encryption'
    rm -r "$log"
  fi
  [ "${1:-}" = key ] && "$program" encryption --help &>/dev/null && ! grep -qs -e --wireguard-port /etc/flynn/host.json || return 0
  if [ ! -s "$wireguard.pub" ]; then
    # Ubuntu's AppArmor profile lets wg use pipes, but no files outside /etc/wireguard.
    private=$(wg genkey) && public=$(echo "$private" | wg pubkey) &&
      mkdir -p "$data_dir" && (umask 077 && echo "$private" >"$wireguard.key") && sync "$wireguard.key" &&
      echo "$public" >"$wireguard.pub" && sync "$wireguard.pub" "$data_dir" || exit
  fi
  fact wireguard-key "$(cat "$wireguard.pub")"
}

step_install() { exclusively "$program" install --yes --brief --no-client "$@"; }

# What a client needs. None of it requires that the domain resolves.
step_access() {
  local link certificate
  [ -e "$data_dir/bootstrap.out" ] || return 0
  fact cluster-add "$(cat "$data_dir/bootstrap.out")"
  if [ "$("$program" cli cluster hold 2>/dev/null)" = held ]; then
    fact held yes
    return 0
  fi
  certificate=$("$program" cli -a controller env get CA_CERT) || exit
  facts ca <<<"$certificate"
  if link=$("$program" cli dashboard --setup 2>/dev/null); then fact setup-link "$link"; else fact dashboard "$("$program" cli dashboard)"; fi
}

# The backup follows this command on standard input, so nothing may follow it in this file.
case $1 in
  restore) step_install --from-backup=- "${@:2}"; exit ;;
  *) "step_$1" "${@:2}" </dev/null ;;
esac
