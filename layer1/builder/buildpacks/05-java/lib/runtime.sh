# shellcheck shell=bash
# Selects and installs JDKs. Sourced by bin/compile, in the directory of the Maven or Gradle build.

default_java=21

# Reads a setting from the app's system.properties.
java_property() {
  sed -nE "s/^[[:space:]]*$1[[:space:]]*[=:][[:space:]]*([^[:space:]]+).*/\1/p" system.properties "$build/system.properties" 2>/dev/null |
    tail -n 1 || true
}

# Prints the numbers that follow a regular expression in all files of a Gradle build, sorted.
gradle_numbers() {
  grep -rhoE --include='*.gradle' --include='*.gradle.kts' --exclude-dir=node_modules "($1)[0-9]+" . | grep -oE '[0-9]+$' | sort -nu || true
}

# Gradle needs exactly these versions.
gradle_toolchains() { gradle_numbers '(JavaLanguageVersion\.of|jvmToolchain) *\( *["'"'"']?'; }

# The first long-term support release that can build for a version.
java_lts_for() {
  if [ "$1" -le 8 ]; then echo 8; elif [ "$1" -le 11 ]; then echo 11; elif [ "$1" -le 17 ]; then echo 17; else echo $(($1 + (4 - ($1 - 17) % 4) % 4)); fi
}

# The major version that the project pins, if any.
pinned_java() {
  local text
  text=$(java_property 'java\.runtime\.version')
  if [ -z "$text" ]; then
    [ -f pom.xml ] || gradle_toolchains | tail -n 1
  elif [[ $text =~ ^([a-z]+-)?(1\.)?([0-9]+) ]]; then
    echo "${BASH_REMATCH[3]}"
    [[ ${BASH_REMATCH[1]} =~ ^(openjdk-|temurin-|heroku-)?$ ]] || warn "system.properties: ignoring the vendor in $text"
    [[ ! $text =~ [0-9]\.[0-9]+\.[0-9] ]] || warn "system.properties: using the newest patch release instead of $text"
  else
    fail "system.properties: invalid java.runtime.version \"$text\": expected a major version such as $default_java"
  fi
}

# The version for a project that pins none. A JDK can also build for older versions.
inferred_java() {
  local target
  if [ -f pom.xml ]; then
    target=$(grep -rhoE --include=pom.xml '<(java\.version|maven\.compiler\.(release|source|target)|release)>(1\.)?[0-9]+<' . |
      grep -oE '[0-9]+<' | tr -d '<' | sort -n | tail -n 1 || true)
    java_lts_for $((${target:-0} > default_java ? target : default_java))
  else
    target=$(gradle_numbers 'JavaVersion\.VERSION_(1_)?' | tail -n 1)
    java_for_gradle "$(java_lts_for $((${target:-$default_java} > 17 ? ${target:-$default_java} : 17)))"
  fi
}

# The version nearest to $1 on which the wrapper's Gradle can run.
java_for_gradle() {
  local gradle oldest=8 newest=99
  gradle=$(sed -nE 's/^distributionUrl.*gradle-([0-9]+)\.([0-9]+).*/\1 * 100 + \2/p' gradle/wrapper/gradle-wrapper.properties 2>/dev/null || true)
  gradle=$((${gradle:-901}))
  if ((gradle < 500)); then newest=8; elif ((gradle < 703)); then newest=11; elif ((gradle < 805)); then newest=17; elif ((gradle < 901)); then newest=21; fi
  ((gradle < 900)) || oldest=17
  echo $(($1 < oldest ? oldest : $1 > newest ? newest : $1))
}

# The major version of a name such as temurin-21.0.5+11 in the files of mise and asdf.
managed_java() {
  local text
  text=$(tool_version java)
  if [[ $text =~ (^|-)(1\.)?([0-9]+) ]]; then
    echo "${BASH_REMATCH[3]}"
  elif [ -n "$text" ]; then
    warn "Ignoring java $text of mise or asdf: expected a major version such as $default_java"
  fi
}

install_java() {
  local major
  major=$(pinned_java)
  [ -n "$major" ] || major=$(managed_java)
  if [ -z "$major" ]; then
    major=$(inferred_java)
    advise_if "$(java_version_errors)" \
      "Java $major was chosen by default. To use another version, set java.runtime.version in a file named system.properties."
  fi
  provide_java used "$major"
  java_major=$major java_home=$(jdk_home "$place")
  export JAVA_HOME=$java_home PATH=$java_home/bin:$PATH
  java -version 2>&1 | sed -n 1p
  trust_certificates
}

# Usage: provide_java KIND MAJOR
provide_java() {
  provide --or "$(java_lts_for "$2")" --hint 'set java.runtime.version in system.properties' "$1" java Java "$2" \
    "java_temurin:$(host_of "$(adoptium_api)")" java_debian:Debian java_conda:conda-forge
}

adoptium_api() { echo "${ADOPTIUM_API_MIRROR:-https://api.adoptium.net}"; }

java_temurin_find() {
  download_release "$(adoptium_api)/v3/assets/latest/$1/hotspot?architecture=${arch_name[adoptium]}&image_type=jdk&os=linux&vendor=eclipse" |
    jq -r '.[0] // empty | "\(.version.semver) \(.binary.package.link) \(.binary.package.checksum)"'
}

java_temurin_install() {
  unpack_verified "$3" "$4" "$1"
  finish_jdk "$1"
}

java_debian_open() { if [ "$1" = 17 ]; then debian_open bookworm; else debian_open "$stack_suite"; fi; }

java_debian_find() {
  [ "$1" -ge 17 ] || return 0
  java_debian_open "$1"
  debian_version "openjdk-$1-jdk-headless"
}

java_debian_install() {
  local major=${2%%[!0-9]*} link target
  java_debian_open "$major"
  debian_unpack "$1.debs" "openjdk-$major-"{jdk,jre}-headless
  mv "$1.debs/usr/lib/jvm/java-$major-openjdk-${arch_name[debian]}" "$1"
  # Replace the JDK's links into /etc with copies of the files.
  find "$1" -type l -lname '/etc/*' | while read -r link; do
    target=$1.debs$(readlink "$link")
    rm "$link"
    [ ! -e "$target" ] || cp -aL "$target" "$link"
  done
  # Java needs these for fonts, sound and smart cards, and the run image lacks them.
  debian_open "$stack_suite"
  debian_unpack "$1.libraries" libharfbuzz0b libgraphite2-3 libasound2t64 libpcsclite1
  cp -a "$1.libraries/usr/lib/${arch_name[multiarch]}"/*.so.* "$1/lib/"
  finish_jdk "$1"
}

java_conda_find() { conda_find openjdk newest_of "$1" '^(?!font-|fonts-)'; }

java_conda_install() {
  conda_install "$@"
  finish_jdk "$(jdk_home "$1")"
}

# conda-forge installs the JDK next to its libraries.
jdk_home() { if [ -d "$1/lib/jvm" ]; then echo "$1/lib/jvm"; else echo "$1"; fi; }

# Removes what apps do not need, and makes the JDK trust the same authorities as the system.
finish_jdk() {
  local store=$1/lib/security/cacerts
  [ ! -d "$1/jre" ] || store=$1/jre/lib/security/cacerts
  rm -rf "${1:?}"/{jmods,src.zip,lib/src.zip,man,docs,demo,sample} "$store"
  write_trust_store "$1" /etc/ssl/certs/ca-certificates.crt "$store"
}

# Usage: write_trust_store JDK BUNDLE STORE
write_trust_store() {
  local classes
  classes=$(mktemp -d)
  "$1/bin/javac" -d "$classes" "$packs/05-java/lib/Certificates.java"
  "$1/bin/java" -cp "$classes" Certificates "$2" "$3"
  rm -rf "$classes"
}

# Java cannot read PEM files, so the operator's CA bundle is converted to a trust store in the cache.
trust_certificates() {
  local bundle=${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}
  if [ "$bundle" != /etc/ssl/certs/ca-certificates.crt ]; then
    if ! cmp -s "$bundle" "$cache/cacerts.pem"; then
      write_trust_store "$JAVA_HOME" "$bundle" "$cache/cacerts"
      cat "$bundle" >"$cache/cacerts.pem"
    fi
    export JAVA_TOOL_OPTIONS="-Djavax.net.ssl.trustStore=$cache/cacerts -Djavax.net.ssl.trustStorePassword=changeit"
  fi
}

# What the JDK, Maven and Gradle print for code that needs another version.
java_version_errors() {
  any_of 'unsupported class file major version|UnsupportedClassVersionError|class file has wrong version' \
    'release version .* not supported|invalid (source|target) release|(source|target) option .* no longer supported' \
    'does not "?(export|opens) |com\.sun\.tools\.javac|package javax\.(xml\.(bind|ws)|annotation).* does not exist' \
    'detected jdk|cannot find a java installation|compatible with java [0-9]|requires (at least )?(jvm|java) (runtime version )?[0-9]'
}
