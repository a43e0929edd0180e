# Checks of what would make a platform fail, before anything is changed. Sourced by script/up, and run by
# `flynn-host install`, which contains this file. Uses only programs that a fresh Debian has.
#
# The callers set: domain http_port https_port external_ip data_dir, and purge, a command that removes a platform.
# flynn-host also sets program, its own path, and fixed_ports on a host that joins a cluster.

fail() { printf 'ERROR: %s\n' "$1" >&2; exit 1; }

check_machine() {
  check_kernel
  check_memory
  check_disk
  check_ports
  check_address
}

check_options() {
  local name='[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?' option port
  [[ $domain =~ ^$name(\.$name)*$ ]] || fail "invalid --domain $domain: expected a domain name, for example flynn.localhost"
  for option in http https; do
    port=${option}_port
    [[ ${!port} =~ ^[1-9][0-9]{0,4}$ && ${!port} -le 65535 ]] || fail "invalid --$option-port ${!port}: expected a number from 1 to 65535"
    [[ ! ${!port} =~ ^(53|1111|1113|5000|5002)$ ]] || fail "--$option-port ${!port} is reserved for the platform: choose another"
  done
  [ "$http_port" != "$https_port" ] || fail "--http-port and --https-port are both $http_port: choose different ports"
  [ -n "$external_ip" ] || check_ipv4 /proc/net
  [ -n "$external_ip" ] || awk '$2 == "00000000" {found = 1} END {exit !found}' /proc/net/route ||
    fail 'this machine has no default route: set its address with --external-ip (IPv4 is required)'
  [[ -z $external_ip || $external_ip =~ ^[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+$ ]] || fail "--external-ip $external_ip is not an IPv4 address: IPv4 is required, and jobs have no IPv6"
  [[ $data_dir != / && $data_dir != *[[:space:]]* ]] || fail "--data-dir $data_dir cannot be used: choose a dedicated directory without spaces in its path"
  [ ! -e "$data_dir" ] || [ -d "$data_dir" ] || fail "--data-dir $data_dir is not a directory"
  check_kept domain "$domain"
  check_kept http-port "$http_port"
  check_kept https-port "$https_port"
}

# Refuses a machine that has only IPv6. The argument is /proc/net, where scope 00 marks a global IPv6 address.
check_ipv4() {
  awk '/host LOCAL/ && last !~ /^(127|169\.254)\./ {found = 1} $1 == "|--" {last = $2} END {exit !found}' "$1/fib_trie" && return 0
  awk '$4 == "00" {found = 1} END {exit !found}' "$1/if_inet6" 2>/dev/null || return 0
  fail 'this machine has only IPv6 addresses, but IPv4 is required, and jobs have no IPv6: add a public IPv4 address, or a private one behind NAT'
}

kept() { sed -n "s/^$1=//p" "$data_dir/up.conf" 2>/dev/null || true; }

# Refuses another value than the one the platform was made with.
check_kept() {
  local kept
  kept=$(kept "$1")
  [ -z "$kept" ] || [ "$kept" = "$2" ] ||
    fail "the platform in $data_dir was installed with --$1 $kept: omit --$1, or remove that platform first ($purge)"
}

# A cloud's public address usually belongs to its NAT gateway, so the daemon cannot listen on it.
check_address() {
  local remedy='omit --external-ip'
  [ -n "$external_ip" ] || return 0
  awk -v ip="$external_ip" '/host LOCAL/ && last == ip {found = 1} $1 == "|--" {last = $2} END {exit !found}' /proc/net/fib_trie && return 0
  [ "$(kept external-ip)" != "$external_ip" ] || remedy="remove the line external-ip from $data_dir/up.conf"
  fail "no interface of this machine has the address $external_ip: behind NAT, as in most clouds, $remedy and point DNS to the public address"
}

# Jobs need an overlay of id-mapped layers.
check_kernel_version() {
  local release major minor
  release=$(uname -r)
  IFS=. read -r major minor _ <<<"${release%%[!0-9.]*}"
  [ $((major * 1000 + minor)) -ge 5019 ] ||
    fail "this kernel is Linux $release, but 5.19 or newer is required: on Ubuntu 22.04, run apt-get install linux-generic-hwe-22.04 and reboot; otherwise use Debian 12, Ubuntu 24.04 or newer"
}

# These files list loaded modules; modprobe finds those that can be loaded.
check_kernel() {
  local kind
  check_kernel_version
  for kind in overlay squashfs ext4; do
    grep -qw "$kind" /proc/filesystems || modprobe -n -q "$kind" 2>/dev/null ||
      fail "this kernel has no $kind file system, which containers need: boot a kernel that has it, such as Debian's linux-image-$(dpkg --print-architecture)"
  done
  for kind in mnt net pid user uts ipc cgroup; do
    [ -e "/proc/self/ns/$kind" ] || fail "this kernel has no $kind namespaces, which containers need: boot another, such as Debian's linux-image-$(dpkg --print-architecture)"
  done
  [ "$(cat /proc/sys/user/max_user_namespaces)" -gt 0 ] || fail 'user namespaces are disabled: run sysctl -w user.max_user_namespaces=15000'
  [ -e /dev/loop-control ] || modprobe -n -q loop 2>/dev/null || fail 'loop devices (/dev/loop-control) are required for layers and disks: load the loop module, or boot another kernel'
  grep -q '^cgroup2\? \| cgroup2\? ' /proc/mounts || fail 'cgroups are required for resource limits, but none are mounted at /sys/fs/cgroup: mount them (systemd does), then run this again'
  check_network
}

# Tests the kernel in a temporary network namespace.
check_network() {
  local kind
  command -v ip >/dev/null || return 0
  for kind in bridge 'veth peer name flynn1' 'vxlan id 1 dev lo dstport 4789'; do
    # shellcheck disable=SC2086 # words of one command
    unshare --net ip link add flynn0 type $kind 2>/dev/null ||
      fail "this kernel cannot create links of type ${kind%% *}, which container networking requires: load the module, or boot another kernel"
  done
  ! command -v nft >/dev/null || unshare --net nft list tables >/dev/null 2>&1 ||
    fail 'this kernel has no nf_tables, which the firewall needs: load the module, or boot another kernel'
}

check_memory() {
  local memory
  memory=$(awk '/^MemTotal/ {print int($2 / 1024)}' /proc/meminfo)
  # The firmware, the kernel and a crash kernel take up to 400 MB of a 2 GB machine.
  [ "$memory" -ge 1600 ] || fail "this machine reports $memory MB of memory, but 1600 MB are required: use a machine with 2 GB or more"
}

check_disk() { [ -d "$data_dir/layers" ] || need_space "$data_dir" 3000 --data-dir; }

need_space() {
  local free
  free=$(df -Pm "$(existing "$1")" | awk 'NR == 2 {print $4}')
  [ "$free" -ge "$2" ] || fail "$(existing "$1") has $free MB free, but $1 needs $2 MB: free up space, or choose another directory ($3)"
}

# The directory, or its nearest existing parent.
existing() {
  local dir=$1
  while [ ! -d "$dir" ]; do dir=$(dirname "$dir"); done
  printf '%s\n' "$dir"
}

check_ports() {
  local port pid option
  # The daemon's port first, because its error is the most precise.
  for port in 1113 "$http_port" "$https_port" 1111 5002; do
    pid=$(holder "$port")
    if [ -z "$pid" ] || is_ours "$pid"; then continue; fi
    case $port in
      "$http_port") option='stop it, or choose another port with --http-port' ;;
      "$https_port") option='stop it, or choose another port with --https-port' ;;
      *) option='stop it: the platform requires this port' ;;
    esac
    [ -z "${fixed_ports:-}" ] || option='stop it: the cluster requires this port'
    fail "port $port is in use by $(describe "$pid"): $option"
  done
}

# The process that listens on a TCP port, a dash if it cannot be determined, or nothing if the port is free.
holder() {
  local inode found
  inode=$(cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk -v port="$(printf ':%04X' "$1")" \
    '$4 == "0A" && substr($2, length($2) - 4) == port {print $10; exit}')
  [ -n "$inode" ] || return 0
  found=$(find /proc/[0-9]*/fd -lname "socket:\[$inode\]" -print -quit 2>/dev/null | cut -d/ -f3 || true)
  printf '%s\n' "${found:--}"
}

# Whether a process belongs to the platform in the data directory: its daemon, or one of its jobs.
is_ours() {
  [ "$1" != - ] || return 1
  case $(readlink "/proc/$1/exe" || true) in "$data_dir"/* | "${program:-$data_dir/}"*) return 0 ;; esac
  [ -e "$data_dir/host.redb" ] && grep -q ':/flynn[/-]' "/proc/$1/cgroup" 2>/dev/null
}

describe() {
  local words
  [ "$1" != - ] || { printf 'another program'; return 0; }
  mapfile -d '' -t words <"/proc/$1/cmdline" || true
  case $(readlink "/proc/$1/exe" || true) in
    */flynn-host*) printf 'another platform (%s)' "${words[*]:0:5}" ;;
    *) printf '%s (pid %s)' "$(cat "/proc/$1/comm")" "$1" ;;
  esac
}
