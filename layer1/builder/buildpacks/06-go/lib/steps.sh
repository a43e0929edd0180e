# shellcheck shell=bash
# The steps of building a Go app, sourced by bin/compile.

# Prints the version in a directive of go.work or go.mod: `go`, `toolchain` or Heroku's comment.
go_directive() { sed -nE "s/^$2[[:space:]]+(go)?([0-9][0-9A-Za-z.]*).*/\2/p" "$1" 2>/dev/null | head -n 1 || true; }

requested_go() {
  local requested file minimum
  requested=${GOVERSION:-$(go_directive go.mod '\/\/ \+heroku goVersion')}
  for file in "$(find_upwards test -f go.work)/go.work" go.mod; do
    requested=${requested:-$(go_directive "$file" toolchain)}
    minimum=$(go_directive "$file" go)
    [ -z "$requested$minimum" ] || break
  done
  # The go directive is the oldest version that a version manager can select.
  [ -n "$requested" ] || requested=$({ echo "$minimum"; tool_version go golang | grep '^[0-9]' || true; } | sort -V | tail -n 1)
  echo "${requested#go}"
}

# Older releases lack flags that builds use, and cannot fetch another release.
oldest_go=1.21

# Go is backward compatible, so a project gets the newest release of its minor version.
go_minor() {
  local minor
  minor=$(grep -oE '^[0-9]+\.[0-9]+' <<<"$1" || echo "$1")
  if [ -n "$minor" ] && ! printf '%s\n' "$oldest_go" "$minor" | sort -V -C; then
    echo "This project requests Go $1. Using $oldest_go, the oldest supported release, which also builds older code." >&2
    minor=$oldest_go
  fi
  echo "$minor"
}

# If a source lacks the minor version, a later one will do.
go_match() {
  local all found
  all=$(sort -V)
  found=$(newest_of "$1" <<<"$all")
  if [ -z "$found" ] && printf '%s\n' "$1" "$(tail -n 1 <<<"$all")" | sort -V -C; then found=$(tail -n 1 <<<"$all"); fi
  echo "$found"
}

# The Go project publishes its releases as modules, which any go command downloads and verifies with the checksum
# database. Debian's Go fetches the first. The command runs outside the project, whose go.mod would select a toolchain.
bootstrap_go() {
  local go
  go=$(find "$FLYNN_RUNTIMES/go/" -mindepth 3 -maxdepth 3 -path '*/bin/go' ! -path '*/1.1?.*' ! -path '*/1.20.*' -print -quit)
  if [ -z "$go" ]; then
    go=$TMPDIR/go-bootstrap/usr/lib/go-1.24/bin/go
    if [ ! -x "$go" ]; then
      debian_open "$stack_suite"
      debian_unpack "$TMPDIR/go-bootstrap" golang-1.24-go >&2
    fi
  fi
  env -C / GOROOT= GOPROXY="${GOPROXY:-https://proxy.golang.org}" GOSUMDB="${GOSUMDB:-sum.golang.org}" "$go" "$@"
}

go_official_find() {
  bootstrap_go list -m -versions golang.org/toolchain | tr ' ' '\n' |
    sed -nE 's/^v0\.0\.1-go([0-9.]+)\.'"${arch_name[go]}"'$/\1/p' | go_match "$1"
}

go_official_install() {
  local log=$1.log
  if ! GOMODCACHE=$1.modules bootstrap_go mod download "golang.org/toolchain@v0.0.1-go$2.${arch_name[go]}" 2>"$log"; then
    if grep -q 'checksum mismatch' "$log"; then checksum_mismatch "Go $2"; fi
    cat "$log" >&2
    return 1
  fi
  chmod -R u+w "$1.modules"
  mv "$1".modules/golang.org/toolchain@* "$1"
  rm -rf "$1"/{test,api,doc}
  # Module archives have neither file modes nor nested go.mod files.
  chmod -R +x "$1/bin" "$1/pkg/tool"
  find "$1" -name _go.mod -execdir cp _go.mod go.mod \;
}

go_conda_find() { conda_find go go_match "$1" '^go$'; }

go_conda_install() {
  conda_install "$1.conda" "${@:2}"
  mv "$1.conda/go" "$1"
  test -x "$1/bin/go"
}

install_go() {
  export GOCACHE=$cache/go-build GOMODCACHE=$cache/go-mod GOPATH=$cache/go GOFLAGS="${GOFLAGS:-} -modcacherw -buildvcs=false"
  provide --match go_match --hint 'change the go directive in go.mod' tools go Go "$(go_minor "$(requested_go)")" \
    'go_official:the Go module proxy' go_conda:conda-forge
  export GOROOT=$place PATH=$place/bin:$PATH GOTOOLCHAIN=local CC=${CC:-gcc} CXX=${CXX:-g++}
  go version | cut -d' ' -f3,4
}

# Projects without modules are built in a GOPATH layout.
prepare_source() {
  local path tree
  source=$build
  if [ -f go.mod ] || [ -f go.work ]; then return 0; fi
  path=$(jq -r '.ImportPath // .rootPath // empty' Godeps/Godeps.json vendor/vendor.json 2>/dev/null | head -n 1 || true)
  path=${path:-${GO_INSTALL_PACKAGE:-app}}
  if [ ! -d vendor ] && [ ! -d Godeps/_workspace ]; then
    step 'Creating the missing go.mod'
    go mod init "$path" && go mod tidy
    return 0
  fi
  tree=$TMPDIR/gopath
  # A copy: Go does not follow links there.
  mkdir -p "$tree/src/$path"
  cp -a "$build/." "$tree/src/$path/"
  # Module flags are errors in GOPATH mode.
  export GO111MODULE=off GOPATH=$tree GOFLAGS=-buildvcs=false
  [ ! -d Godeps/_workspace ] || GOPATH=$GOPATH:$build/Godeps/_workspace
  source=$tree/src/$path
}

# The packages to build: those that the project lists, or else every main package.
programs() {
  local named patterns=(./...)
  named=$(sed -nE 's/^\/\/ \+heroku install (.*)/\1/p' go.mod 2>/dev/null || true)
  named=${GO_INSTALL_PACKAGE_SPEC:-$named}
  if [ -n "$named" ]; then
    tr ' ' '\n' <<<"$named"
  else
    [ ! -f go.work ] || mapfile -t patterns < <(go list -m -f '{{.Path}}/...')
    main_packages .ImportPath "${patterns[@]}"
  fi
}

# Usage: main_packages FIELD PATTERN…
main_packages() {
  go list -e "${tags[@]}" -f "{{if eq .Name \"main\"}}{{.ImportPath}}/ {{$1}}{{end}}" "${@:2}" |
    awk 'NF && $1 !~ /\/(vendor|_?examples?|testdata)\/./ { print $2 }'
}

build_programs() {
  local all staging own='' tags=(-tags=heroku) flags='-s -w'
  [[ $GOFLAGS != *-tags* ]] || tags=()
  if [ -n "${GO_LINKER_SYMBOL:-}" ]; then flags+=" -X '$GO_LINKER_SYMBOL=${GO_LINKER_VALUE:-${SOURCE_VERSION:-}}'"; fi
  staging=$(mktemp -d)
  cd "$source"
  # Download modules while the deploy key is available, before any of their code can run.
  [ -d vendor ] || { [ ! -f go.sum ] && [ ! -f go.work ]; } || go mod download
  if [ -f bin/go-pre-compile ]; then forget_key; fi
  run_hook bin/go-pre-compile
  mapfile -t all < <(programs)
  [ "${#all[@]}" -gt 0 ] || fail 'nothing to build: the project has no main package (see above for errors)'
  echo "go build ${all[*]}"
  forget_key
  go build "${tags[@]}" -trimpath -ldflags="$flags" -o "$staging/" "${all[@]}"
  # In a workspace, the default command is a program of the top module if that has any.
  if [ -f go.work ] && [ -f go.mod ]; then
    own=$(main_packages .Target ./... | sed 's,.*/,,' | grep -xFf <(ls "$staging") || true)
  fi
  cd "$build"
  echo "${own:-$(ls "$staging")}" >"$cache/go-programs"
  mkdir -p bin
  mv "$staging"/* bin/
  rmdir "$staging"
  run_hook bin/go-post-compile
}

write_profile() {
  mkdir -p .profile.d
  echo "export PATH=\"$build/bin:\$PATH\"" >.profile.d/go.sh
}
