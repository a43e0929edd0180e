# shellcheck shell=bash
# The steps of building a Java app, sourced by bin/compile.

# Java versions and the Debian suites that provide them.
suites='17 bookworm
21 trixie
25 trixie'

# The version that system.properties, Maven or Gradle requests. A JDK can also build for older versions.
requested_java() {
  local text
  text=$(sed -nE 's/^java\.runtime\.version *= *(1\.)?([0-9]+).*/\2/p' system.properties 2>/dev/null | tail -n 1)
  [ -n "$text" ] || text=$(sed -nE 's/.*<(java\.version|maven\.compiler\.release|release)>(1\.)?([0-9]+)<.*/\3/p' pom.xml 2>/dev/null | sort -n | tail -n 1)
  [ -n "$text" ] || text=$(sed -nE 's/.*(JavaLanguageVersion\.of\(|JavaVersion\.VERSION_(1_)?)([0-9]+).*/\3/p' build.gradle build.gradle.kts 2>/dev/null | sort -n | tail -n 1)
  echo "$text"
}

install_java() {
  local requested version suite work
  requested=$(requested_java)
  version=21
  if [ -n "$requested" ]; then
    if [ -f system.properties ] || [ "$requested" -gt 21 ] || [ ! -f pom.xml ]; then
      version=$(awk -v requested="$requested" '$1 >= requested { print $1; exit }' <<<"$suites")
    fi
    [ -n "$version" ] || fail "Java $requested is not available. Available versions: $(cut -d' ' -f1 <<<"$suites" | paste -sd' ')"
  fi
  suite=$(sed -n "s/^$version //p" <<<"$suites")
  if ! runtime used java "$version"; then
    echo "Downloading Java $version"
    work=$(mktemp -d)
    debs_into "$work/debs" "$suite" "openjdk-$version-jdk-headless" "openjdk-$version-jre-headless"
    relocate_jdk "$work/debs" "$version" "$work/jdk"
    # Java needs these for fonts, sound and smart cards, and the run image lacks them.
    debs_into "$work/libraries" trixie libharfbuzz0b libgraphite2-3 libasound2t64 libpcsclite1
    cp -a "$work"/libraries/usr/lib/x86_64-linux-gnu/*.so.* "$work/jdk/lib/"
    put_runtime "$work/jdk"
    rm -rf "$work"
  fi
  export JAVA_HOME=$place PATH=$place/bin:$PATH
  java -version 2>&1 | head -n 1
  [ -z "$requested" ] || [ "$requested" = "$version" ] || echo "The project targets Java $requested; using the compatible Java $version"
  trust_certificates
}

# Replaces the JDK's links into /etc with copies of the files.
relocate_jdk() {
  local debs=$1 version=$2 into=$3 link target
  mv "$debs/usr/lib/jvm/java-$version-openjdk-amd64" "$into"
  find "$into" -type l -lname '/etc/*' | while read -r link; do
    target=$debs$(readlink "$link")
    rm "$link"
    [ ! -e "$target" ] || cp -aL "$target" "$link"
  done
  rm -rf "$into/jmods" "$into/src.zip" "$into/lib/src.zip" "$into/man" "$into/docs"
  PATH=$into/bin:$PATH java "$(dirname "${BASH_SOURCE[0]}")/Certificates.java" \
    /etc/ssl/certs/ca-certificates.crt "$into/lib/security/cacerts"
}

# Java cannot read PEM files, so the operator's CA bundle is converted to a trust store in the cache.
trust_certificates() {
  local bundle=${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}
  if [ "$bundle" != /etc/ssl/certs/ca-certificates.crt ]; then
    if ! cmp -s "$bundle" "$cache/cacerts.pem"; then
      java "$(dirname "${BASH_SOURCE[0]}")/Certificates.java" "$bundle" "$cache/cacerts"
      cat "$bundle" >"$cache/cacerts.pem"
    fi
    export JAVA_TOOL_OPTIONS="-Djavax.net.ssl.trustStore=$cache/cacerts -Djavax.net.ssl.trustStorePassword=changeit"
  fi
}

# Tools announce JAVA_TOOL_OPTIONS on every start.
quietly() { "$@" 2> >(grep -v '^Picked up JAVA_TOOL_OPTIONS' >&2); }

build_with_maven() {
  local maven goals
  export MAVEN_OPTS="${MAVEN_OPTS:-} -Dmaven.repo.local=$cache/m2"
  export MAVEN_USER_HOME=$cache/maven-wrapper
  if [ -f mvnw ] && [ -f .mvn/wrapper/maven-wrapper.properties ]; then
    chmod +x mvnw
    maven=./mvnw
  else
    install_maven
    maven=mvn
  fi
  read -ra goals <<<"${MAVEN_CUSTOM_GOALS:-clean package}"
  step "Building with Maven ($maven ${goals[*]})"
  # shellcheck disable=SC2086
  quietly "$maven" --batch-mode --no-transfer-progress -DskipTests ${MAVEN_CUSTOM_OPTS:-} "${goals[@]}" ||
    fail 'Maven failed (see above)'
}

install_maven() {
  local version=${MAVEN_VERSION:-3.9.11} work
  if ! runtime tools maven "$version"; then
    echo "Downloading Maven $version"
    work=$(mktemp -d)
    download "https://repo1.maven.org/maven2/org/apache/maven/apache-maven/$version/apache-maven-$version-bin.tar.gz" "$work/maven.tar.gz" ||
      fail "Maven $version not found"
    tar -xzf "$work/maven.tar.gz" -C "$work"
    put_runtime "$work/apache-maven-$version"
    rm -rf "$work"
  fi
  export PATH=$place/bin:$PATH
}

build_with_gradle() {
  local task
  export GRADLE_USER_HOME=$cache/gradle
  local properties=gradle/wrapper/gradle-wrapper.properties from
  [ -f gradlew ] || fail 'this project has no Gradle wrapper: run  gradle wrapper  and commit the generated files'
  chmod +x gradlew
  task=${GRADLE_TASK:-}
  if [ -z "$task" ]; then
    task=build
    if grep -rqsE 'org\.springframework\.boot|io\.quarkus' build.gradle build.gradle.kts; then task=build
    elif grep -rqsE '\bstage\b' build.gradle build.gradle.kts; then task=stage; fi
  fi
  if [ -n "${GRADLE_MIRROR:-}" ] && [ -f "$properties" ]; then
    sed -i -E "s,^(distributionUrl *= *).*/,\1${GRADLE_MIRROR%/}/," "$properties"
  fi
  step "Building with Gradle (./gradlew $task)"
  quietly ./gradlew --no-daemon --console=plain -x test "$task" && return 0
  if ! compgen -G "$cache/gradle/wrapper/dists/*/*/*/bin/gradle" >/dev/null; then
    from=$(sed -nE 's/^distributionUrl *= *//p' "$properties" | tr -d '\\')
    fail "cannot download Gradle from $(host_of "$from"), as set in $properties (see above)"
  fi
  fail 'Gradle failed (see above)'
}

write_profile() {
  mkdir -p .profile.d
  cat >.profile.d/java.sh <<PROFILE
export JAVA_HOME="$JAVA_HOME" PATH="$JAVA_HOME/bin:\$PATH"
export JAVA_TOOL_OPTIONS="\${JAVA_TOOL_OPTIONS:--XX:MaxRAMPercentage=70 -Dfile.encoding=UTF-8}"
export SERVER_PORT="\${SERVER_PORT:-\$PORT}"
PROFILE
}
