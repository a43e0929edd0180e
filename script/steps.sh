# Runs steps and compares their time with a budget; sourced by the other scripts.
# Usage: step NAME BUDGET_SECONDS COMMAND…      then at the end: step_table
set -euo pipefail

FLYNN_CACHE=${FLYNN_CACHE:-/var/cache/flynn}
export FLYNN_CACHE
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$FLYNN_CACHE/target}
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
# Bash keeps an inherited value, such as tcsh's x86_64-linux.
HOSTTYPE=${BASH_VERSINFO[5]%%-*}
native_target=$HOSTTYPE-unknown-linux-gnu
case $HOSTTYPE in
  x86_64) native_architecture=amd64 ;;
  aarch64) native_architecture=arm64 && export CARGO_BUILD_TARGET=$native_target ;;
  *) native_architecture=$HOSTTYPE ;;
esac
# The variable that names the program with which cargo starts tests.
cargo_runner=CARGO_TARGET_${HOSTTYPE^^}_UNKNOWN_LINUX_GNU_RUNNER
bin_dir=$CARGO_TARGET_DIR/$native_target/debug
step_rows=()

# What the platform runs and what makes its images, but no tests and benchmarks. Always build this selection as a whole:
# cargo compiles shared dependencies again when another selection needs other features of them.
platform=(-p flynn -p flynn-host -p flynn-init -p flynn-core -p flynn-component -p flynn-runner -p sdutil -p harness)
# The same programs for development_cargo. With the whole workspace selected, their crates have the features that the tests need.
development_platform=(--workspace --bin={flynn,flynn-{host,init,core,component,runner,dev},sdutil})

# yes: a step runs in its own shell and ends at the first command that fails.
step_strict=no
# no: a step draws no bar, because its command does.
step_bar=yes

step() {
  local name=$1 budget=$2 begin end status
  shift 2
  printf '=====> %s\n' "$name"
  begin=$(date +%s)
  set +e
  run_step "$budget" "$@"
  status=$?
  set -e
  end=$(date +%s)
  step_rows+=("$(printf '%-28s %6d s of %5d s%s' "$name" $((end - begin)) "$budget" \
    "$([ $((end - begin)) -gt "$budget" ] && printf '  over budget')")")
  if [ "$status" -ne 0 ]; then
    step_table
    printf 'ERROR: step "%s" failed with status %d\n' "$name" "$status" >&2
    exit "$status"
  fi
}

run_step() {
  local budget=$1
  shift
  if [ "$step_strict" != yes ]; then
    "$@"
  elif [ "$step_bar" = yes ] && [ "$budget" -ge 60 ] && [ -t 1 ]; then
    (set -e; "$@") 2>&1 | with_bar "$budget"
  else
    (set -e; "$@")
  fi
}

# Prints the step's output, and below it a bar that shows how much of the budget is used.
with_bar() {
  local budget=$1 begin line='' rest='' now filled blank='                              '
  begin=$(date +%s)
  while true; do
    if IFS= read -r -t 1 line; then
      printf '\r\e[K%s\n' "$rest$line"
      rest=''
    elif [ $? -le 128 ]; then
      printf '\r\e[K%s' "$rest$line"
      return 0
    else
      rest+=$line
    fi
    now=$(($(date +%s) - begin))
    filled=$((now < budget ? now * 30 / budget : 30))
    printf '\r\e[K[%s%s] %d s of %d s' "$(printf '%*s' "$filled" '' | tr ' ' '#')" "${blank:filled}" "$now" "$budget"
  done
}

step_table() {
  printf '\n%-28s %s\n' STEP 'TIME AGAINST BUDGET'
  printf '%s\n' "${step_rows[@]}"
}

need_root() {
  if [ "$(id -u)" -ne 0 ]; then
    printf 'ERROR: %s creates namespaces and mounts and must run as root: try sudo %s\n' "$0" "$0" >&2
    exit 1
  fi
}

need_rust() {
  if ! command -v cargo >/dev/null; then
    printf 'ERROR: cargo is not on PATH: install Rust 1.95 or newer (rustup.rs), then run %s again\n' "$0" >&2
    exit 1
  fi
}

# Keeps other builds from replacing the programs of running tests. The lock ends with the shell.
lock_target_dir() {
  mkdir -p "$CARGO_TARGET_DIR"
  exec 9>"$CARGO_TARGET_DIR/test.lock"
  flock --nonblock 9 || { printf 'ERROR: another run is using %s: wait until it has finished\n' "$CARGO_TARGET_DIR" >&2; exit 1; }
}

# Cargo compares only modification times, so it could take the build of another checkout for this one's.
discard_other_build() {
  local checkout stamp=$CARGO_TARGET_DIR/tested-checkout
  checkout=$(pwd -P)
  if [ -e "$stamp" ] && [ "$(cat "$stamp")" != "$checkout" ]; then cargo clean -q --workspace --target "$native_target" || return; fi
  echo "$checkout" >"$stamp"
}

# Runs cargo as script/test does, which then reuses the build. The clippy of a later Rust version is left out, because its new
# lints could fail the build. Usage: development_cargo CARGO_COMMAND [ARGUMENT]…
development_cargo() (
  local clippy=
  lock_target_dir
  [[ $(clippy-driver --version 2>/dev/null) != "clippy 0.$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml) "* ]] ||
    clippy=$(command -v clippy-driver)
  discard_other_build && RUSTC_WORKSPACE_WRAPPER=$clippy cargo "$@"
)

# Runs cargo as for a release, whose programs contain no path of this machine. The date is constant, because a new one would
# compile the C libraries and their dependents again. Usage: release_cargo CARGO_COMMAND [ARGUMENT]…
release_cargo() {
  local from flags='' cflags=${CFLAGS:-}
  for from in "$PWD" "$CARGO_TARGET_DIR" "${CARGO_HOME:-$HOME/.cargo}"; do
    flags+=", \"--remap-path-prefix=$from=/build\""
    cflags+=" -ffile-prefix-map=$from=/build"
  done
  CFLAGS=$cflags SOURCE_DATE_EPOCH=0 RUSTC_WRAPPER=$PWD/script/release-rustc \
    cargo "$1" --locked --release --config "target.$native_target.rustflags=[${flags#, }]" "${@:2}"
}

# Installs the Debian packages that are missing, and only those.
packages() {
  local missing=() name
  for name in "$@"; do
    dpkg-query -W -f='${db:Status-Status}' "$name" 2>/dev/null | grep -qx installed || missing+=("$name")
  done
  [ ${#missing[@]} -eq 0 ] && return 0
  printf 'installing: %s\n' "${missing[*]}"
  export DEBIAN_FRONTEND=noninteractive
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

packages_up=(mmdebstrap squashfs-tools erofs-utils e2fsprogs nftables iproute2 util-linux git curl ca-certificates gcc libc6-dev)
packages_test=("${packages_up[@]}" age chromium fonts-dejavu-core fonts-inter gpg gpg-agent gpgv procps slirp4netns dnsutils postgresql jq libargon2-1 libestr0 libfastjson4 liblognorm5 liblua5.3-0 libopentracing-c-wrapper0 libsodium23 libwrap0 libxml2 nodejs node-semver openjdk-17-jre-headless openssh-client patchelf python3 python3-aiosmtpd python3-venv shellcheck xz-utils iptables tcpdump ufw wireguard-go wireguard-tools unzip zstd zsh fish)
