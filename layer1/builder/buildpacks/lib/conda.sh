# shellcheck shell=bash
# Runtimes from conda-forge, the last resort. micromamba selects the packages, whose checksums are in the channel's
# index. The index is large, so it is fetched only when the other sources have failed, and is not kept in the cache.

micromamba_package=micromamba-2.9.0-0.tar.bz2
declare -gA micromamba_sha256=(
  [linux-64]=8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd
  [linux-aarch64]=e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f
)

conda_channel() {
  local channel=${CONDA_FORGE_MIRROR:-https://conda.anaconda.org/conda-forge}
  echo "${channel%/}"
}

run_micromamba() {
  local home=$TMPDIR/micromamba subdir=${arch_name[conda]}
  if [ ! -x "$home/bin/micromamba" ]; then
    mkdir -p "$home"
    download_verified "$(conda_channel)/$subdir/$micromamba_package" "$home/package" "${micromamba_sha256[$subdir]}" || return
    tar -xf "$home/package" -C "$home" bin/micromamba || return
  fi
  HOME=$home MAMBA_ROOT_PREFIX=$home "$home/bin/micromamba" "$1" --no-rc --no-env --root-prefix "$home" \
    --ssl-verify "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" "${@:2}"
}

# Usage: conda_find PACKAGE MATCH_FUNCTION REQUEST [FILTER]. The find function of a source. FILTER is a regular
# expression for the names of the packages to install; by default, all dependencies are.
conda_find() {
  local work=$TMPDIR/conda-$1 from=(--override-channels --channel "$(conda_channel)" --json) best
  mkdir -p "$work"
  [ -s "$work/search" ] || run_micromamba search "${from[@]}" "$1" >"$work/search" || { rm -f "$work/search"; return 1; }
  best=$(jq -r '.result.pkgs[].version' "$work/search" | { grep -E '^[0-9.]+$' || true; } | sort -uV | "$2" "$3")
  [ -n "$best" ] || return 0
  run_micromamba create "${from[@]}" --dry-run --yes --prefix "$work/prefix" "$1==$best" >"$work/plan" ||
    { jq -r '.solver_problems[]?' "$work/plan" >&2; return 1; }
  jq -r --arg filter "${4:-.}" '.actions.LINK[] | select(.name | test($filter)) | "\(.subdir)/\(.fn) \(.sha256)"' \
    "$work/plan" >"$work/packages"
  # An update of a library, such as OpenSSL, also renews the runtime.
  echo "$best+$(sort "$work/packages" | short_hash) $1"
}

# The install function for conda_find.
conda_install() {
  local into=$1 work=$TMPDIR/conda-$3 path checksum
  echo @EXPLICIT >"$work/explicit"
  while read -r path checksum; do
    download_verified "$(conda_channel)/$path" "$work/${path##*/}" "$checksum"
    echo "file://$work/${path##*/}" >>"$work/explicit"
  done <"$work/packages"
  run_micromamba create --yes --quiet --offline --no-pyc --always-copy --prefix "$into" --relocate-prefix "$place" \
    --file "$work/explicit" >&2
  cd "$into" || return
  # Commands of the dependencies, such as openssl, would hide those of the run image.
  jq -r --arg name "$3" 'select(.name != $name) | .files[] | select(test("^s?bin/"))' conda-meta/*.json | xargs -r -d '\n' rm -f
  rm -rf conda-meta etc/conda man share/{doc,info,locale,man,gir-1.0} "${arch_name[gnu]}"-conda* "$work" "$TMPDIR"/micromamba/pkgs/*-*
  find . \( -xtype l ! -lname '/*' -o -name '*.a' \) -delete
  # Trust the same authorities as the system.
  [ ! -d ssl ] || ln -sfn /etc/ssl/certs/ca-certificates.crt ssl/cert.pem
}
