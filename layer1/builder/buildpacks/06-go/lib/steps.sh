# shellcheck shell=bash
# The steps of building a Go app, sourced by bin/compile.

# Prints the version in a go.mod directive: `go`, `toolchain` or Heroku's comment.
go_mod_version() { sed -nE "s/^$1[[:space:]]+(go)?([0-9][0-9A-Za-z.]*).*/\2/p" go.mod 2>/dev/null | head -n 1; }

requested_go() {
  local requested
  requested=$(go_mod_version '\/\/ \+heroku goVersion')
  requested=${requested:-$(go_mod_version toolchain)}
  requested=${requested:-$(go_mod_version go)}
  requested=${GOVERSION:-$requested}
  echo "${requested#go}"
}

# Lists the Go releases on the module proxy, one per line.
go_releases() {
  "$1" list -m -versions golang.org/toolchain | tr ' ' '\n' | sed -nE "s/^v0\.0\.1-go([0-9.]+)\.$machine\$/\1/p" | sort -uV
}

# Older releases lack flags that builds use, and cannot fetch another release.
oldest_go=1.21

# Go is backward compatible, so use the newest release of the requested minor version, or the newest overall if the
# proxy lacks that version.
choose_go() {
  local go=$1 requested=$2 all newest found
  all=$(daily go "$machine" go_releases "$go")
  newest=$(tail -n 1 <<<"$all")
  [ -n "$newest" ] || fail 'cannot list the Go releases: check that the module proxy is reachable'
  if [ -n "$requested" ] && ! printf '%s\n' "$oldest_go" "$requested" | sort -V -C; then
    echo "This project requests Go $requested. Using $oldest_go, the oldest supported release, which also builds older code."
    requested=$oldest_go
  fi
  found=$(newest_of "$(cut -d. -f1,2 <<<"$requested")" <<<"$all")
  if [ -z "$found" ] && [ -n "$requested" ] && [ "$(printf '%s\n' "$requested" "$newest" | sort -V | tail -n 1)" = "$requested" ]; then
    fail "Go $requested not found (the newest release is $newest): check go.mod"
  fi
  version=${found:-$newest}
}

# Go releases are modules, which any go command can download and verify. Debian's Go bootstraps the first.
install_go() {
  local go work requested
  case $(uname -m) in aarch64) machine=linux-arm64 ;; *) machine=linux-amd64 ;; esac
  export GOCACHE=$cache/go-build GOMODCACHE=$cache/go-mod GOPATH=$cache/go GOFLAGS="${GOFLAGS:-} -modcacherw -buildvcs=false"
  work=$(mktemp -d)
  go=$(find "$FLYNN_RUNTIMES/go" -mindepth 3 -maxdepth 3 -path '*/bin/go' ! -path '*/1.1?.*' ! -path '*/1.20.*' 2>/dev/null | head -n 1 || true)
  if [ -z "$go" ]; then
    debs_into "$work" trixie golang-1.24-go
    go=$work/usr/lib/go-1.24/bin/go
  fi
  requested=$(requested_go)
  # Leave the project, so that its go.mod does not switch the toolchain.
  cd "$work"
  choose_go "$go" "$requested"
  if ! runtime tools go "$version"; then
    echo "Downloading Go $version"
    GOTOOLCHAIN=go$version GOMODCACHE=$work/modules "$go" version >/dev/null || fail "cannot download Go $version (see above)"
    # The module cache is read-only.
    chmod -R u+w "$work/modules"
    rm -rf "$work"/modules/golang.org/toolchain@*/{test,api,doc}
    put_runtime "$(echo "$work"/modules/golang.org/toolchain@*)"
  fi
  cd "$build"
  rm -rf "$work"
  export GOROOT=$place PATH=$place/bin:$PATH GOTOOLCHAIN=local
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
  local named
  named=$(sed -nE 's/^\/\/ \+heroku install (.*)/\1/p' go.mod 2>/dev/null || true)
  named=${GO_INSTALL_PACKAGE_SPEC:-$named}
  if [ -n "$named" ]; then
    tr ' ' '\n' <<<"$named"
  else
    go list -e -f '{{if eq .Name "main"}}{{.ImportPath}}{{end}}' ./... | grep -vE '/(vendor|_?examples?|testdata)/' || true
  fi
}

build_programs() {
  local all staging
  staging=$(mktemp -d)
  cd "$source"
  mapfile -t all < <(programs)
  [ "${#all[@]}" -gt 0 ] || fail 'nothing to build: the project has no main package'
  echo "go build ${all[*]}"
  # Download modules while the deploy key is available, before any of their code can run.
  [ -d vendor ] || [ ! -f go.sum ] || go mod download
  forget_key
  go build -trimpath -ldflags='-s -w' -o "$staging/" "${all[@]}"
  cd "$build"
  ls "$staging" >"$cache/go-programs"
  mkdir -p bin
  mv "$staging"/* bin/
  rmdir "$staging"
}

write_profile() {
  mkdir -p .profile.d
  echo 'export PATH="/app/bin:$PATH"' >.profile.d/go.sh
}
