# shellcheck shell=bash
# Installs the system libraries of an app's dependencies as runtime layers, so that they are not part of each slug. The
# build image and the run image lack different packages, so builds and jobs each get a layer.

# Graphics drivers are large and need a GPU. The C library must match the system's loader.
skipped_packages='^(libllvm|libz3-|mesa-|libgl1-mesa-|libglx-mesa|libc6|libc-)'

# Usage: install_libraries NEEDS, with the output of needed_libraries. Never call this in a condition.
install_libraries() {
  local name list names=() wanted=() request status
  step 'Installing system libraries'
  while read -r name list; do
    echo "$name needs $list"
    names+=("$name")
    read -ra list <<<"$list"
    wanted+=("${list[@]}")
  done <<<"$1"
  request=$(IFS=.; tr -c 'a-z0-9.\n' _ <<<"${names[*]}" | cut -c 1-60)
  set +e
  (set -e; provide_libraries)
  status=$?
  set -e
  [ "$status" -eq 0 ] || warn "Continuing without these libraries, so ${names[*]} may fail to load"
}

provide_libraries() {
  local packages image_status
  mapfile -t packages < <(printf '%s\n' "${wanted[@]}" | grep -v -- '-dev$')
  image_status=$(run_image_status)
  provide --key "${packages[*]}" used libraries 'libraries for' "$request" libraries_debian:Debian
  mkdir -p .profile.d
  library_variables >.profile.d/000_libraries.sh
  [ -n "${FLYNN_EXPORT:-}" ] || return 0
  packages=("${wanted[@]}")
  image_status=/var/lib/dpkg/status
  provide --key "${packages[*]}" tools build-libraries 'build libraries for' "$request" libraries_debian:Debian
  { library_variables; compiler_variables; } >>"$FLYNN_EXPORT"
}

missing_packages() { debian_closure "$image_status" "${packages[@]}" | grep -vE "$skipped_packages"; }

libraries_debian_find() {
  local all
  debian_open "$stack_suite"
  all=$(missing_packages)
  echo "$1+$(sort <<<"$all" | short_hash)"
}

libraries_debian_install() {
  local all libraries=/usr/lib/${arch_name[multiarch]} link
  debian_open "$stack_suite"
  all=$(missing_packages)
  # shellcheck disable=SC2086 # This is a list of packages.
  debian_unpack "$1" $all
  rm -rf "$1"/usr/share/{doc,man,info,lintian,locale,icons} "$1$libraries/gbm"
  find "$1" -name '*.a' -delete
  find "$1" -name '*.pc' -type f -exec sed -i -E "s,^([a-z_]+) *= */usr\b,\1=$place/usr," {} +
  # The linker's names for libraries that the image already has.
  find "$1$libraries" -maxdepth 1 -name '*.so' -xtype l ! -lname '/*' | while read -r link; do
    ln -sfn "$libraries/$(readlink "$link")" "$link"
  done
}

# The layer's directories come last, so that the app's own libraries take precedence.
append_to() { echo "export $1=\"\${$1:+\$$1:}$2\""; }

library_variables() {
  local libraries=$place/usr/lib/${arch_name[multiarch]}
  append_to LD_LIBRARY_PATH "$(library_directories "$place" "$place")"
  [ ! -d "$libraries/girepository-1.0" ] || append_to GI_TYPELIB_PATH "$libraries/girepository-1.0"
  # libvips loads its modules, such as the one for HEIC, from the multiarch directory below this one.
  [ ! -e "$libraries/libvips.so.42" ] || echo "export VIPSHOME=\"\${VIPSHOME:-$place/usr/lib}\""
}

compiler_variables() {
  append_to PKG_CONFIG_PATH "$place/usr/lib/${arch_name[multiarch]}/pkgconfig:$place/usr/share/pkgconfig"
  append_to CPATH "$place/usr/include"
  append_to LIBRARY_PATH "$place/usr/lib/${arch_name[multiarch]}"
  # A downloaded binary would load a mixture of these libraries and its own.
  [[ " ${names[*]} " != *' canvas '* ]] || echo 'export npm_config_build_from_source="${npm_config_build_from_source:-canvas}"'
}

# Usage: library_directories ROOT FINAL_ROOT. Some libraries are in subdirectories, which Debian finds through links
# that its install scripts create.
library_directories() {
  { env -C "$1" find usr/lib lib -maxdepth 3 -name 'lib*.so*' -printf '%h\n' 2>/dev/null || true; } | sort -u | sed "s,^,$2/," | paste -sd:
}
