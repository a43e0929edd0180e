# An emulated Debian machine without a network, which runs packaging/guest-test; sourced after script/steps.sh. On amd64, it is
# Debian's cloud image on a server that is sold with 2 GB. On arm64, whose emulation is slower, it has only systemd.
# The callers set: work, a temporary directory; architecture; suite; and root, the system's directory, with system_dir.
# shellcheck shell=bash disable=SC2154

# The packages that Debian's genericcloud image adds to the minimal system, except for the boot loader and its disk resizing.
# Source: config_space/13/package_config in https://salsa.debian.org/cloud-team/debian-cloud-images
cloud_packages=(apparmor apt-listchanges apt-utils bash-completion bind9-host cloud-guest-utils cloud-init dosfstools e2fsprogs ethtool
  init iptables iputils-ping less libnss-myhostname libnss-resolve libpam-systemd man-db manpages nano netbase netplan.io openssh-server
  pciutils polkitd psmisc reportbug screen socat ssh-import-id sudo systemd-resolved systemd-timesyncd tcpdump traceroute unattended-upgrades
  uuid-runtime vim vim-tiny whiptail xz-utils zstd)

system_packages() {
  local names=("linux-image-cloud-$architecture" systemd-sysv udev curl ca-certificates busybox-static pebble) IFS=,
  [ "$architecture" != amd64 ] || names+=(dnsmasq-base "${cloud_packages[@]}")
  [ "$suite" = bookworm ] || names+=(linux-sysctl-defaults)
  echo "${names[*]}"
}

system_dir() {
  local definition
  definition=$(system_packages && grep -E '^(Depends|Suggests)' packaging/control)
  echo "$FLYNN_CACHE/install-guest/$suite-$(sha256sum <<<"$definition" | cut -c 1-8)"
}

# The dependencies of the packages are not installed, but in a repository on the disk, for which apt has no list yet.
make_system() {
  local wanted mmdebstrap=(mmdebstrap)
  [ ! -d "$root" ] || return 0
  rm -rf "$root.part"
  mkdir -p "$(dirname "$root")"
  wanted=$(sed -n 's/^Depends: //p' packaging/control | tr -d ,)
  # shellcheck disable=SC2016 # mmdebstrap expands $1
  [ "$architecture" = amd64 ] || mmdebstrap=(script/emulate-arm64 mmdebstrap --mode=root --architectures=arm64 --skip=check/qemu
    --extract-hook='script/native-tools-hook add "$1"' --customize-hook='script/native-tools-hook remove "$1"')
  # The download uses this machine's resolver, because the system's /etc/resolv.conf may already point to systemd-resolved.
  # shellcheck disable=SC2016 # mmdebstrap expands $1
  "${mmdebstrap[@]}" --quiet --variant=minbase "--include=$(system_packages)" \
    --customize-hook="APT_CONFIG=\$MMDEBSTRAP_APT_CONFIG apt-get install -qq --download-only --no-install-recommends $wanted git wireguard-tools" \
    --customize-hook='mkdir "$1/srv/debian" && mv "$1"/var/cache/apt/archives/*.deb "$1/srv/debian"' "$suite" "$root.part"
  (cd "$root.part/srv/debian" && apt-ftparchive packages . >Packages)
  rm -f "$root.part"/etc/apt/sources.list.d/* "$root.part"/etc/ssh/ssh_host_*
  echo 'deb [trusted=yes] file:/srv/debian ./' >"$root.part/etc/apt/sources.list"
  mv "$root.part" "$root"
}

# cloud-init sets the host name, mounts the data disk, and configures the network with netplan. guest-test starts the name server.
seed_cloud_init() {
  local seed=$1/var/lib/cloud/seed/nocloud
  mkdir -p "$seed"
  echo 'datasource_list: [NoCloud]' >"$1/etc/cloud/cloud.cfg.d/99_guest.cfg"
  echo '{instance-id: guest, local-hostname: guest}' >"$seed/meta-data"
  printf '%s\n' '#cloud-config' 'apt: {preserve_sources_list: true}' 'ssh_genkeytypes: [ed25519]' 'locale: false' \
    'mounts: [[LABEL=data, /var/lib/flynn, ext4, nofail]]' >"$seed/user-data"
  printf '%s\n' 'version: 2' 'ethernets:' '  guest:' '    match: {name: "e*"}' '    addresses: [10.0.2.15/24]' '    accept-ra: false' \
    '    routes: [{to: default, via: 10.0.2.2}]' '    nameservers: {addresses: [10.9.0.2]}' >"$seed/network-config"
  : >"$1/etc/fstab"
}

configure_directly() {
  echo guest >"$1/etc/hostname"
  echo 'LABEL=data /var/lib/flynn ext4 nofail 0 0' >"$1/etc/fstab"
  printf '[Match]\nName=e*\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\nIPv6AcceptRA=no\n' >"$1/etc/systemd/network/guest.network"
}

# The data directory is on a second disk, mounted as cloud volumes usually are.
# Usage: make_disks FUNCTION [ARGUMENT OF guest-test]…      the function adds files to the root directory that it is given
make_disks() {
  local files=$work/root chroot=(chroot)
  rm -f "$work"/{disk,data}
  cp -a "$root" "$files"
  mkdir "$files/srv/releases" "$files/var/lib/flynn"
  "$1" "$files"
  cp packaging/guest-test "$files"
  if [ "$architecture" = amd64 ]; then seed_cloud_init "$files"; else configure_directly "$files"; fi
  printf '%s\n' '[Unit]' 'Wants=network-online.target' 'After=network-online.target' \
    '[Service]' 'User=root' "ExecStart=/bin/bash /guest-test ${*:2}" 'StandardOutput=journal+console' \
    '[Install]' 'WantedBy=multi-user.target' >"$files/etc/systemd/system/guest-test.service"
  [ "$architecture" = amd64 ] || chroot=(script/emulate-arm64 chroot)
  "${chroot[@]}" "$files" systemctl --quiet enable guest-test systemd-networkd
  # A login prompt would hang up the console to which the test writes.
  ln -s /dev/null "$files/etc/systemd/system/serial-getty@.service"
  mkfs.ext4 -q -d "$files" "$work/disk" 16G
  mkfs.ext4 -q -L data "$work/data" 16G
  rm -r "$files"
}

# One CPU: with several, emulated kernels can crash while they patch their own code. With -icount, the guest's clock counts
# instructions, as a CPU of 1 GHz would. On real time, periodic work alone takes half of the emulated CPU, and requests time out.
# Usage: run_guest TIMEOUT_SECONDS
run_guest() {
  # The kernel reports 1,831 MiB of this, as on AWS's t4g.small.
  local qemu=(qemu-system-x86_64 -m 1903) console=ttyS0
  [ "$architecture" = amd64 ] || qemu=(qemu-system-aarch64 -m 4096 -machine virt -cpu cortex-a72) console=ttyAMA0
  timeout "$1" "${qemu[@]}" -accel tcg -icount shift=0 -display none -monitor none -serial stdio \
    -nic user,model=virtio-net-pci,restrict=on \
    -drive "file=$work/disk,if=virtio,format=raw,cache=unsafe" -drive "file=$work/data,if=virtio,format=raw,cache=unsafe" \
    -kernel "$root"/boot/vmlinuz-* -initrd "$root"/boot/initrd.img-* \
    -append "root=/dev/vda rw console=$console quiet systemd.show_status=0 mitigations=off" </dev/null | tee "$work/console"
  grep -q 'all steps have passed' "$work/console"
}
