# shellcheck shell=bash
# The steps of building a Go app, sourced by bin/compile.

# The line of go.mod that states the language, the toolchain, or the comment that Heroku reads.
stated() { sed -nE "s/^$1[[:space:]]+(go)?([0-9][0-9A-Za-z.]*).*/\2/p" go.mod 2>/dev/null | head -n 1; }

asked_go() {
  local asked
  asked=$(stated '\/\/ \+heroku goVersion')
  asked=${asked:-$(stated toolchain)}
  asked=${asked:-$(stated go)}
  asked=${GOVERSION:-$asked}
  echo "${asked#go}"
}

# The releases that the module proxy has, one a line.
releases_of_go() {
  "$1" list -m -versions golang.org/toolchain | tr ' ' '\n' | sed -nE "s/^v0\.0\.1-go([0-9.]+)\.$machine\$/\1/p" | sort -uV
}

# Older releases lack flags that builds use, and cannot fetch another release.
oldest_go=1.21

# Go runs programs of every older version, so the newest release of the stated minor version is right, and
# the newest of all where the proxy does not have that version.
choose_go() {
  local go=$1 asked=$2 all newest found
  all=$(daily go "$machine" releases_of_go "$go")
  newest=$(tail -n 1 <<<"$all")
  [ -n "$newest" ] || fail 'the module proxy has no list of the releases of Go: does it answer?'
  if [ -n "$asked" ] && ! printf '%s\n' "$oldest_go" "$asked" | sort -V -C; then
    echo "This project asks for Go $asked. The oldest release here is $oldest_go, which builds older code too."
    asked=$oldest_go
  fi
  found=$(newest_of "$(cut -d. -f1,2 <<<"$asked")" <<<"$all")
  if [ -z "$found" ] && [ -n "$asked" ] && [ "$(printf '%s\n' "$asked" "$newest" | sort -V | tail -n 1)" = "$asked" ]; then
    fail "there is no Go $asked; the newest is $newest: see go.mod"
  fi
  version=${found:-$newest}
}

# Releases of Go are modules: any go command fetches another one and checks it. The first is Debian's.
install_go() {
  local go work asked
  case $(uname -m) in aarch64) machine=linux-arm64 ;; *) machine=linux-amd64 ;; esac
  export GOCACHE=$cache/go-build GOMODCACHE=$cache/go-mod GOPATH=$cache/go GOFLAGS="${GOFLAGS:-} -modcacherw -buildvcs=false"
  work=$(mktemp -d)
  go=$(find "$FLYNN_RUNTIMES/go" -mindepth 3 -maxdepth 3 -path '*/bin/go' ! -path '*/1.1?.*' ! -path '*/1.20.*' 2>/dev/null | head -n 1 || true)
  if [ -z "$go" ]; then
    debs_into "$work" trixie golang-1.24-go
    go=$work/usr/lib/go-1.24/bin/go
  fi
  asked=$(asked_go)
  # Where no go.mod asks for another release than the one that is called.
  cd "$work"
  choose_go "$go" "$asked"
  if ! runtime tools go "$version"; then
    echo "Downloading Go $version"
    GOTOOLCHAIN=go$version GOMODCACHE=$work/modules "$go" version >/dev/null || fail "Go $version cannot be fetched (see above)"
    # Modules are closed to changes.
    chmod -R u+w "$work/modules"
    rm -rf "$work"/modules/golang.org/toolchain@*/{test,api,doc}
    put_runtime "$(echo "$work"/modules/golang.org/toolchain@*)"
  fi
  cd "$build"
  rm -rf "$work"
  export GOROOT=$place PATH=$place/bin:$PATH GOTOOLCHAIN=local
  go version | cut -d' ' -f3,4
}

# Trees from before modules are built where the old layout wants them.
prepare_source() {
  local path tree
  source=$build
  if [ -f go.mod ] || [ -f go.work ]; then return 0; fi
  path=$(jq -r '.ImportPath // .rootPath // empty' Godeps/Godeps.json vendor/vendor.json 2>/dev/null | head -n 1 || true)
  path=${path:-${GO_INSTALL_PACKAGE:-app}}
  if [ ! -d vendor ] && [ ! -d Godeps/_workspace ]; then
    step 'Making go.mod, which this project lacks'
    go mod init "$path" && go mod tidy
    return 0
  fi
  tree=$TMPDIR/gopath
  # A copy: Go does not follow links there.
  mkdir -p "$tree/src/$path"
  cp -a "$build/." "$tree/src/$path/"
  # Flags for modules are errors without them.
  export GO111MODULE=off GOPATH=$tree GOFLAGS=-buildvcs=false
  [ ! -d Godeps/_workspace ] || GOPATH=$GOPATH:$build/Godeps/_workspace
  source=$tree/src/$path
}

# The packages to build: those that the project names, else every program in it.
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
  local all made
  made=$(mktemp -d)
  cd "$source"
  mapfile -t all < <(programs)
  [ "${#all[@]}" -gt 0 ] || fail 'this project has no program: no package is named main'
  echo "go build ${all[*]}"
  # Modules are fetched before any program that they bring can run.
  [ -d vendor ] || [ ! -f go.sum ] || go mod download
  forget_key
  go build -trimpath -ldflags='-s -w' -o "$made/" "${all[@]}"
  cd "$build"
  ls "$made" >"$cache/go-programs"
  mkdir -p bin
  mv "$made"/* bin/
  rmdir "$made"
}

write_profile() {
  mkdir -p .profile.d
  echo 'export PATH="/app/bin:$PATH"' >.profile.d/go.sh
}
