# shellcheck shell=bash
# Installs the Rust toolchain that the project requests. Sourced by bin/compile.

install_rust() {
  local directory file request='' channel extras
  directory=$(find_upwards compgen -G 'rust-toolchain*')
  for file in "$directory/rust-toolchain" "$directory/rust-toolchain.toml"; do
    if [ -n "$directory" ] && [ -f "$file" ]; then
      request=$(python3 -I "$here/lib/toolchain.py" "${arch_name[rust]}" request "$file")
      break
    fi
  done
  [ -n "$request" ] || request=$(tool_version rust)
  read -r channel extras <<<"${request:-stable}"
  provide --match rust_match --key "$extras" --hint 'change the channel in rust-toolchain.toml' tools rust Rust "$channel" \
    "rust_official:$(host_of "$(rust_dist)")" rust_debian:Debian rust_conda:conda-forge
  if [ -d "$place/usr" ]; then
    export PATH=$place/usr/bin:$PATH LD_LIBRARY_PATH=$place/usr/lib/${arch_name[multiarch]}${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}
  else
    export PATH=$place/bin:$PATH
  fi
  [ -z "$extras" ] || [[ $place = *-official ]] || warn "This build of Rust lacks ${extras//@/ for }"
  rustc --version
}

# Prereleases have versions such as nightly.2026.01.31.
rust_match() {
  if [ "$1" = stable ]; then { grep -vE '^(nightly|beta)' || true; } | newest_of ''; else newest_of "${1//-/.}"; fi
}

rust_dist() { echo "${RUSTUP_DIST_SERVER:-https://static.rust-lang.org}/dist"; }

rust_official_find() {
  local manifest=channel-rust-$1.toml found names
  [[ $1 != *-* ]] || manifest=${1#*-}/channel-rust-${1%%-*}.toml
  read -ra names <<<"$extras"
  download_release "$(rust_dist)/$manifest" >"$TMPDIR/rust-manifest"
  found=$(python3 -I "$here/lib/toolchain.py" "${arch_name[rust]}" release "${names[@]}" <"$TMPDIR/rust-manifest")
  [ -z "$found" ] || echo "${found%% *}${extras:++$(short_hash <<<"$extras")} ${found#* }"
}

rust_official_install() {
  local archive
  for archive in "${@:3}"; do
    unpack_verified "$(rust_dist)/${archive%=*}" "${archive##*=}" "$1.component"
    "$1.component/install.sh" --disable-ldconfig --prefix="$1" >&2
    rm -rf "$1.component"
  done
  # The installer's records contain the temporary path.
  rm -rf "$1/share" "$1"/lib/rustlib/{install.log,manifest-*}
}

rust_debian_find() {
  local found
  [[ $1 = stable || $1 = [0-9]* ]] || return 0
  debian_open "$stack_suite"
  found=$(debian_version rustc-web)
  [ -z "$(rust_match "$1" <<<"${found%%[-+]*}")" ] || echo "$found"
}

rust_debian_install() {
  local packages
  debian_open "$stack_suite"
  mapfile -t packages < <(debian_closure /var/lib/dpkg/status rustc-web cargo-web)
  debian_unpack "$1" "${packages[@]}"
  rm -rf "${1:?}/usr/share"
}

rust_conda_find() { [[ $1 != stable && $1 != [0-9]* ]] || conda_find rust rust_match "$1" '^rust'; }

rust_conda_install() { conda_install "$@"; }
