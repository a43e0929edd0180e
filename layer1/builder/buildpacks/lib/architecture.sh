# shellcheck shell=bash
# What each maker calls this machine's CPU architecture, as ${arch_name[MAKER]}. No other file of the buildpacks maps
# architectures to names. uv, pip, apt and the package managers select their own downloads.

declare -gA arch_name
case $(uname -m) in
  x86_64)
    arch_name=(
      [flynn]=amd64
      [adoptium]=x64
      [bun]=linux-x64
      [conda]=linux-64
      [debian]=amd64
      [deno]=linux-x64-glibc
      [gnu]=x86_64
      [go]=linux-amd64
      [hugo]='linux-amd64|Linux-64bit'
      [multiarch]=x86_64-linux-gnu
      [node]=linux-x64
      [openssl]=linux-x86_64
      [rubygems]=x86_64-linux
      [rust]=x86_64-unknown-linux-gnu
    ) ;;
  aarch64)
    arch_name=(
      [flynn]=arm64
      [adoptium]=aarch64
      [bun]=linux-aarch64
      [conda]=linux-aarch64
      [debian]=arm64
      [deno]=linux-arm64-glibc
      [gnu]=aarch64
      [go]=linux-arm64
      [hugo]='linux-arm64|Linux-ARM64'
      [multiarch]=aarch64-linux-gnu
      [node]=linux-arm64
      [openssl]=linux-aarch64
      [rubygems]=aarch64-linux
      [rust]=aarch64-unknown-linux-gnu
    ) ;;
  *)
    echo " !     unsupported architecture $(uname -m): builds need an amd64 or arm64 host" >&2
    exit 1 ;;
esac

# Prints " for arm64", for messages about a missing release. Makers publish every release for amd64.
for_architecture() { [ "${arch_name[flynn]}" = amd64 ] || echo " for ${arch_name[flynn]}"; }
