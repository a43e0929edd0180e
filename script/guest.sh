# An emulated Debian machine with systemd and without a network, which runs packaging/guest-test; sourced after script/steps.sh.
# The callers set: work, a temporary directory; architecture; suite; and root, the system's directory, with system_dir.
# shellcheck shell=bash disable=SC2154

system_dir() {
  echo "$FLYNN_CACHE/install-guest/$suite-${architecture#amd64}$(grep -E '^(Depends|Suggests)' packaging/control | sha256sum | cut -c 1-8)"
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
  # shellcheck disable=SC2016 # mmdebstrap expands $1
  "${mmdebstrap[@]}" --quiet --variant=minbase \
    "--include=linux-image-cloud-$architecture,systemd-sysv,udev,curl,ca-certificates,busybox-static,pebble" \
    --customize-hook="chroot \"\$1\" apt-get install -qq --download-only --no-install-recommends $wanted git wireguard-tools" \
    --customize-hook='mkdir "$1/srv/debian" && mv "$1"/var/cache/apt/archives/*.deb "$1/srv/debian"' "$suite" "$root.part"
  (cd "$root.part/srv/debian" && apt-ftparchive packages . >Packages)
  rm -f "$root.part"/etc/apt/sources.list.d/*
  echo 'deb [trusted=yes] file:/srv/debian ./' >"$root.part/etc/apt/sources.list"
  mv "$root.part" "$root"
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
  echo guest >"$files/etc/hostname"
  echo 'LABEL=data /var/lib/flynn ext4 nofail 0 0' >"$files/etc/fstab"
  printf '[Match]\nName=e*\n[Network]\nAddress=10.0.2.15/24\nGateway=10.0.2.2\nIPv6AcceptRA=no\n' >"$files/etc/systemd/network/guest.network"
  printf '%s\n' '[Unit]' 'Wants=network-online.target' 'After=network-online.target' \
    '[Service]' 'User=root' "ExecStart=/bin/bash /guest-test ${*:2}" 'StandardOutput=journal+console' \
    '[Install]' 'WantedBy=multi-user.target' >"$files/etc/systemd/system/guest-test.service"
  [ "$architecture" = amd64 ] || chroot=(script/emulate-arm64 chroot)
  "${chroot[@]}" "$files" systemctl --quiet enable guest-test systemd-networkd
  mkfs.ext4 -q -d "$files" "$work/disk" 16G
  mkfs.ext4 -q -L data "$work/data" 16G
  rm -r "$files"
}

# One CPU: with several, emulated kernels can crash while they patch their own code. Usage: run_guest TIMEOUT_SECONDS
run_guest() {
  local qemu=(qemu-system-x86_64) console=ttyS0
  # With -icount, the guest's clock counts instructions. On real time, its requests exceed their timeouts.
  [ "$architecture" = amd64 ] || qemu=(qemu-system-aarch64 -machine virt -cpu cortex-a72 -icount shift=0) console=ttyAMA0
  timeout "$1" "${qemu[@]}" -accel tcg -m 4096 -display none -monitor none -serial stdio \
    -nic user,model=virtio-net-pci,restrict=on \
    -drive "file=$work/disk,if=virtio,format=raw,cache=unsafe" -drive "file=$work/data,if=virtio,format=raw,cache=unsafe" \
    -kernel "$root"/boot/vmlinuz-* -initrd "$root"/boot/initrd.img-* \
    -append "root=/dev/vda rw console=$console quiet systemd.show_status=0" </dev/null | tee "$work/console"
  grep -q 'all steps have passed' "$work/console"
}
