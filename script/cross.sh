# Toolchains that compile the client for other systems, and the platform for arm64, on Debian 12; sourced after script/steps.sh.
# Usage: cross_tools PLATFORM…      then: cross_cargo PLATFORM CARGO_COMMAND [ARGUMENT]…
# shellcheck shell=bash

declare -A cross_targets=(
  [windows_amd64]=x86_64-pc-windows-gnu
  [darwin_arm64]=aarch64-apple-darwin
  [linux_arm64]=aarch64-unknown-linux-gnu
  [darwin_amd64]=x86_64-apple-darwin
)
zig_version=0.15.2
zig_sha256=806316453d1ede7174ed3fefb8e5348154629089c3bb5fe812dfd0e172fac130
zig_dir=$FLYNN_CACHE/cross-tools/zig-$zig_version
macos_sdk=$FLYNN_CACHE/cross-tools/MacOSX.sdk

# Zig's wheel has what macOS needs besides Rust's own linker: clang, the C headers and a stub of libSystem.
install_zig() {
  local work
  [ ! -d "$zig_dir" ] || return 0
  packages unzip
  python3 -m pip --version >/dev/null 2>&1 || packages python3-pip
  mkdir -p "${zig_dir%/*}"
  work=$(mktemp -d "$zig_dir.XXXXXX")
  python3 -m pip download --quiet --disable-pip-version-check --no-deps --only-binary :all: --dest "$work" "ziglang==$zig_version"
  sha256sum --check --quiet <<<"$zig_sha256  $(echo "$work"/*.whl)"
  unzip -q "$work"/*.whl 'ziglang/zig' 'ziglang/lib/include/*' 'ziglang/lib/libc/darwin/*' 'ziglang/lib/libc/include/*-macos-*' -d "$work"
  chmod +x "$work/ziglang/zig"
  mv "$work/ziglang" "$zig_dir"
  rm -rf "$work"
}

# Apple's SDK may be used only on Apple's hardware, so the linker gets stubs: see packaging/macos/README.md.
install_macos_sdk() {
  local name
  mkdir -p "$macos_sdk/usr/lib"
  for name in System c m; do
    ln -sf "$zig_dir/lib/libc/darwin/libSystem.tbd" "$macos_sdk/usr/lib/lib$name.tbd"
  done
  install -C -m 644 packaging/macos/libiconv.tbd "$macos_sdk/usr/lib"
  for name in CoreFoundation Security; do
    install -C -D -m 644 -t "$macos_sdk/System/Library/Frameworks/$name.framework" "packaging/macos/$name.tbd"
  done
}

cross_tools() {
  local system target
  for system; do
    target=${cross_targets[$system]}
    [ -d "$(rustc --print sysroot)/lib/rustlib/$target" ] || rustup target add "$target"
    case $system in
      windows_*) packages gcc-mingw-w64-x86-64-win32 nasm ;;
      linux_*) packages gcc-aarch64-linux-gnu libc6-dev-arm64-cross ;;
      darwin_*) install_zig; install_macos_sdk ;;
    esac
  done
}

# Paths of this machine and the time of the build are in no program. Debug builds are not optimized, to compile quickly.
cross_cargo() (
  local system=$1 command=$2 target=${cross_targets[$1]} from linker cflags='' flags=()
  shift 2
  for from in "$PWD" "$CARGO_TARGET_DIR" "${CARGO_HOME:-$HOME/.cargo}" "$zig_dir"; do
    flags+=("--remap-path-prefix=$from=/build")
    cflags+=" -ffile-prefix-map=$from=/build"
  done
  case $system in
    windows_*)
      linker=x86_64-w64-mingw32-gcc
      flags+=('-Clink-arg=-Wl,--no-insert-timestamp') ;;
    linux_*)
      linker=aarch64-linux-gnu-gcc
      [[ $* != *'--profile release'* ]] || export RUSTC_WRAPPER=$PWD/script/release-rustc ;;
    darwin_*)
      linker=rust-lld
      flags+=(-Clink-arg=-dead_strip_dylibs)
      cflags+=" -nostdinc -isystem $zig_dir/lib/include"
      cflags+=" -isystem $zig_dir/lib/libc/include/${target%%-*}-macos-none -isystem $zig_dir/lib/libc/include/any-macos-any"
      export SDKROOT=$macos_sdk MACOSX_DEPLOYMENT_TARGET=11.0
      export "CC_${target//-/_}=$zig_dir/zig clang" "AR_${target//-/_}=$zig_dir/zig ar" ;;
  esac
  # These would replace the flags above.
  unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS
  export "CFLAGS_${target//-/_}=$cflags" CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_INCREMENTAL=0
  cargo "$command" --target "$target" --config "target.$target.linker=\"$linker\"" \
    --config "target.$target.rustflags=[$(printf '"%s",' "${flags[@]}")]" "$@"
)
