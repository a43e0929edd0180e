# shellcheck shell=bash
# Installs uv and the Python version that the project requests. Sourced by bin/compile.

# The minor versions in order of preference. A range gets the first that matches.
python_minors=(3.13 3.14 3.11 3.12 3.15 3.10 3.9 3.8 3.16 3.17 3.18 3.19 3.20)

install_uv() {
  local kind=tools
  export UV_CACHE_DIR=$TMPDIR/uv UV_LINK_MODE=copy UV_NO_PROGRESS=1 UV_PYTHON_DOWNLOADS=never
  # Bytecode that Python or uv writes would depend on modification times (see bytecode.sh).
  export PYTHONDONTWRITEBYTECODE=1
  unset UV_COMPILE_BYTECODE
  # Match pip: pick the best version across all indexes, and honour its index variables.
  export UV_INDEX_STRATEGY=unsafe-best-match
  [ -z "${PIP_INDEX_URL:-}" ] || export UV_DEFAULT_INDEX=${UV_DEFAULT_INDEX:-$PIP_INDEX_URL}
  [ -z "${PIP_EXTRA_INDEX_URL:-}" ] || export UV_INDEX=${UV_INDEX:-$PIP_EXTRA_INDEX_URL}
  if uses_uv; then kind=used; fi
  provide "$kind" uv uv '' 'uv_pypi:the Python package index'
  uv_bin=$place/bin
  export PATH=$uv_bin:$PATH
  # Earlier versions cached uv and its downloads here.
  rm -rf "$cache/python-tools" "$cache/uv"
}

# Whether jobs may call uv.
uses_uv() { [ "$(dependency_source)" = uv.lock ] || grep -qsw uv Procfile; }

system_pip() { /usr/bin/python3 -I -m pip --disable-pip-version-check --no-cache-dir --retries 2 "$@"; }

uv_pypi_find() { system_pip index versions uv | sed -nE '1s/.*\((.*)\).*/\1/p'; }

uv_pypi_install() {
  system_pip install --quiet --no-compile --only-binary :all: --target "$1.package" "uv==$2"
  mkdir "$1"
  mv "$1.package/bin" "$1/"
}

# The Python version that the project requests, from the most specific source.
requested_python() {
  local directory requested='' declared=''
  directory=$(find_upwards test -f .python-version)
  if [ -n "$directory" ]; then
    requested=$(grep -vE '^[[:space:]]*(#|$)' "$directory/.python-version" | head -n 1)
    warn_ignored runtime.txt '.python-version takes precedence'
  elif [ -f runtime.txt ]; then
    requested=$(head -n 1 runtime.txt)
  elif [ -f Pipfile ]; then
    requested=$(sed -nE "s/^python_(full_)?version *= *[\"']([^\"']+)[\"'].*/\2/p" Pipfile | tail -n 1)
  fi
  [ -n "$requested" ] || declared=$(tool_version python)
  if [ -z "$requested" ] && [ -f pyproject.toml ]; then
    requested=$(/usr/bin/python3 -I - <<'PYTHON'
import sys, tomllib
try:
    project = tomllib.load(open("pyproject.toml", "rb"))
except tomllib.TOMLDecodeError as error:
    sys.exit(f" !     pyproject.toml is not valid: {error}")
poetry = project.get("tool", {}).get("poetry", {}).get("dependencies", {}).get("python", "")
print(project.get("project", {}).get("requires-python") or (poetry if isinstance(poetry, str) else ""))
PYTHON
    ) || exit
  fi
  # A version manager selects one of the versions that the project supports.
  if [[ $declared =~ ^[0-9]+(\.[0-9]+){1,2}$ ]] && [ -n "$(first_python "$requested" "$declared")" ]; then
    requested=$declared
  elif [ -n "$declared" ]; then
    warn "Ignoring python $declared of mise or asdf: expected a version of CPython${requested:+ that satisfies $requested}"
  fi
  sed -E 's/^[[:space:]]*(c?python-?)?//; s/[[:space:]]*$//' <<<"$requested"
}

# Prints the first of the versions that satisfies the constraint $1.
first_python() { /usr/bin/python3 -I "$here/lib/versions.py" "$@"; }

python_match() {
  local all
  mapfile -t all < <(grep -E "^$minor(\.[0-9]+)?\$" | sort -rV)
  first_python "$1" "${all[@]}"
}

choose_python() {
  local requested minor request
  requested=$(requested_python)
  minor=$(first_python "$requested" "${python_minors[@]}")
  [ -n "$minor" ] || fail "Python $requested is not available: this buildpack installs CPython 3.8 and later." \
    "Put a version such as ${python_minors[0]} in a file named .python-version and push again."
  request=$minor
  [[ ! $requested =~ [0-9]\.[0-9]+\.[0-9] ]] || request=$requested
  provide --or "$minor" --match python_match --hint 'put it in a file named .python-version' used python Python "$request" \
    python_standalone:python-build-standalone python_debian:Debian python_conda:conda-forge
  python=$place/bin/python3 libraries=
  # Only Debian's build cannot find its own libraries and headers.
  if [ -d "$place/lib/${arch_name[multiarch]}" ]; then
    libraries=$place/lib/${arch_name[multiarch]}:$place/lib
    export LD_LIBRARY_PATH=$libraries${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH} CPATH=$place/include${CPATH:+:$CPATH}
  fi
  # Programs that embed Python, such as uWSGI, link against its library.
  export LIBRARY_PATH=${libraries:-$place/lib}${LIBRARY_PATH:+:$LIBRARY_PATH}
  echo "Python $("$python" -c 'import platform; print(platform.python_version())')${requested:+ (requested: $requested)}"
  if [[ $requested =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]]; then
    echo "To get security updates automatically, request $minor instead."
  elif [[ $requested != [0-9]* ]]; then
    advise_if "$(python_version_errors)" \
      "Python $minor was chosen by default, and the code above does not support it. Put a version that it supports in a file" \
      'named .python-version and push again.'
  fi
}

# What installers, compilers and Python itself print for code that needs another version.
python_version_errors() {
  any_of 'requires(-| a different )python|requires python ?[<>=~]|current python version|python version .* not (supported|allowed)' \
    'matching python (abi|version|implementation) tag|only has wheels with the following python' \
    "no module named '(distutils|imp|cgi|asyncore|imghdr|audioop|crypt|pipes|lib2to3)'" \
    "has no attribute '(ImpImporter|SafeConfigParser|getargspec)'|newer than PyO3's maximum" \
    'longintrepr\.h|error: .*[^a-z]_?Py(Long|Unicode|Eval|Frame|Gen|Code|ThreadState|Interpreter)' \
    ':[0-9]+: error: .*[^a-z0-9_/](_Py[a-z_]|Py_[a-z])'
}

# Marks a source's version, so that the runtime replaces one that an earlier version installed without bytecode.
with_bytecode() { sed -E 's/^[^ ]+/&+pyc/'; }

# python.org publishes no Linux binaries. uv knows the releases of python-build-standalone and their checksums.
python_standalone_find() {
  UV_PYTHON_DOWNLOADS=manual uv python list --no-config --only-downloads --all-versions --output-format json |
    jq -r '.[] | select(.implementation == "cpython" and .variant == "default") | .version' | python_match "$1" | with_bytecode
}

python_standalone_install() {
  local directory
  if ! UV_PYTHON_DOWNLOADS=manual UV_HTTP_CONNECT_TIMEOUT=5 UV_HTTP_RETRIES=0 \
    uv python install --quiet --no-config --no-bin --install-dir "$1.uv" "cpython@${2%+pyc}" 2>"$1.log"; then
    if grep -qi 'hash mismatch' "$1.log"; then checksum_mismatch "Python ${2%+pyc}"; fi
    tail -n 3 "$1.log" >&2
    return 1
  fi
  directory=$(find "$1.uv" -mindepth 1 -maxdepth 1 -type d -name 'cpython-*')
  find "$directory/lib" -maxdepth 2 \( -name '_sysconfig*' -o -name '*.pc' \) -type f -exec sed -i "s,$directory,$place,g" {} +
  mv "$directory" "$1"
  compile_standard_library "$1"
}

python_debian_open() {
  case $minor in
    3.13) debian_open trixie ;;
    3.11) debian_open bookworm ;;
  esac
}

python_debian_find() {
  local found
  [[ $minor = 3.1[13] ]] || return 0
  python_debian_open
  found=$(debian_version "python$minor")
  [ -z "$(python_match "$1" <<<"${found%%-*}")" ] || with_bytecode <<<"$found"
}

# Debian installs below usr/, which becomes the root of the runtime.
python_debian_install() {
  local root=$1.debs packages=("python$minor"{,-minimal} "libpython$minor"{,-minimal,-stdlib,-dev})
  [ "$minor" != 3.11 ] || packages+=(python3-distutils python3-lib2to3 libtirpc3 libnsl2)
  python_debian_open
  debian_unpack "$root" "${packages[@]}"
  [ ! -d "$root/lib" ] || cp -a "$root/lib/." "$root/usr/lib/"
  # Programs that embed Python link against the shared library.
  find "$root/usr" -name '*.a' -delete
  rm -rf "${root:?}/usr/share"
  # Before 3.12 a part of the standard library is a package of its own.
  [ ! -d "$root/usr/lib/python3/dist-packages" ] || cp -a "$root/usr/lib/python3/dist-packages/." "$root/usr/lib/python$minor/"
  ln -sfn "python$minor" "$root/usr/bin/python3"
  mv "$root/usr" "$1"
  compile_standard_library "$1"
}

python_conda_find() { conda_find python python_match "$1" '^(?!(pip|setuptools|wheel|packaging|ld_impl.*)$)' | with_bytecode; }

python_conda_install() {
  conda_install "$@"
  compile_standard_library "$1"
}
