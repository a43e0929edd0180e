# shellcheck shell=bash
# Compiles bytecode in the build, so that jobs do not do it at every start. Packing a layer changes file times, so the
# bytecode has a hash of its source. Python checks that hash, because hooks and .profile may edit any file.

# Usage: compile_bytecode PYTHON PATH… [FIND_TEST… -o]. Skips tests, and the directories that the given tests match.
compile_bytecode() {
  # Bytecode depends on the hash seed and on what the process has compiled before, so the batches are always the same.
  find "${@:2}" -type d -name tests -prune -o -type f -name '*.py' -print0 | LC_ALL=C sort -z |
    env -i LANG=C.UTF-8 PYTHONHASHSEED=0 PYTHONOPTIMIZE="${PYTHONOPTIMIZE:-}" LD_LIBRARY_PATH="${LD_LIBRARY_PATH:-}" \
      /usr/bin/xargs -0r -n 400 -P "$(nproc)" "$1" -S -B "$here/lib/compile_bytecode.py" ||
    warn 'Cannot compile all bytecode (see above), so jobs may start more slowly'
}

# Usage: compile_standard_library DIRECTORY, for a runtime that is being installed.
compile_standard_library() (
  cd "$1"
  find lib/python3* -name __pycache__ -prune -exec rm -r {} +
  PYTHONOPTIMIZE='' LD_LIBRARY_PATH=$1/lib/${arch_name[multiarch]} compile_bytecode "$1/bin/python3" "lib/python$minor" \
    -regex '.*/\(test\|idlelib\|turtledemo\|site-packages\)' -prune -o
)

# Compiles the packages that have been installed since the last call of mark_packages. Servers do not load pip.
compile_new_packages() {
  local new
  mapfile -d '' new < <(find .venv/lib/python*/site-packages -mindepth 1 -maxdepth 1 ! -name pip -cnewer "$TMPDIR/python-packages" -print0)
  [ "${#new[@]}" -eq 0 ] || compile_bytecode "$python" "${new[@]}"
}

# The clock of file times is coarse, so the mark is set back. Compiling a package twice changes nothing.
mark_packages() { touch -d '-0.02 seconds' "$TMPDIR/python-packages"; }

compile_app() {
  compile_new_packages
  (cd "$top" && compile_bytecode "$python" . -type d \( -name '.?*' -o -name node_modules -o -name site-packages \) -prune -o)
}
