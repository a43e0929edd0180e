# shellcheck shell=bash
# The steps of building a Java app, sourced by bin/compile.

# The directory in which Maven or Gradle runs. It is above the app's if the app is a module.
project_root() {
  local directory=$build root=$build
  if [ -f pom.xml ]; then
    while [ "$directory" != "$top" ]; do
      directory=${directory%/*}
      if grep -qs '<modules>' "$directory/pom.xml"; then root=$directory; fi
    done
  else
    root=$(find_upwards compgen -G 'settings.gradle*')
  fi
  echo "${root:-$build}"
}

# Tools announce JAVA_TOOL_OPTIONS on every start.
quietly() { "$@" 2> >(grep -v '^Picked up JAVA_TOOL_OPTIONS' >&2); }

build_with_maven() {
  local maven goals options=()
  export MAVEN_OPTS="${MAVEN_OPTS:-} ${MAVEN_JAVA_OPTS:-} -Dmaven.repo.local=$cache/m2"
  export MAVEN_USER_HOME=$cache/maven-wrapper
  if [ -f mvnw ] && [ -f .mvn/wrapper/maven-wrapper.properties ]; then
    chmod +x mvnw
    maven=./mvnw
  else
    install_maven
    maven=mvn
  fi
  if [ -n "${MAVEN_SETTINGS_PATH:-}" ]; then
    options=(--settings "$MAVEN_SETTINGS_PATH")
  elif [ -n "${MAVEN_SETTINGS_URL:-}" ]; then
    download "$MAVEN_SETTINGS_URL" "$TMPDIR/settings.xml" || fail 'cannot download MAVEN_SETTINGS_URL (see above)'
    options=(--settings "$TMPDIR/settings.xml")
  elif [ -f settings.xml ]; then
    echo 'Using settings.xml'
    options=(--settings settings.xml)
  fi
  [ "$PWD" = "$build" ] || options+=(--projects "${build#"$PWD"/}" --also-make)
  read -ra goals <<<"${MAVEN_CUSTOM_GOALS:-clean package}"
  step "Building with Maven ($maven ${goals[*]})"
  # shellcheck disable=SC2086
  quietly "$maven" --batch-mode --no-transfer-progress -DskipTests "${options[@]}" ${MAVEN_CUSTOM_OPTS:-} "${goals[@]}" ||
    fail 'Maven failed (see above)'
}

install_maven() {
  local requested=${MAVEN_VERSION:-$(java_property 'maven\.version')}
  provide --hint 'set maven.version in system.properties' tools maven Maven "${requested:-3.9.11}" \
    "maven_official:$(host_of "$(maven_url 0)")"
  export PATH=$place/bin:$PATH
}

maven_url() { echo "${MAVEN_MIRROR:-https://repo1.maven.org/maven2}/org/apache/maven/apache-maven/$1/apache-maven-$1-bin.tar.gz"; }

# Older releases have only a SHA-1.
maven_official_find() {
  local algorithm checksum
  for algorithm in sha512 sha1; do
    checksum=$(download_release "$(maven_url "$1").$algorithm" 20)
    if [ -n "$checksum" ]; then echo "$1 $checksum"; return; fi
  done
}

maven_official_install() { unpack_verified "$(maven_url "$2")" "$3" "$1"; }

# Installs the JDK of every toolchain, and selects one on which Gradle itself can run.
install_toolchains() {
  local major launcher homes=$java_home
  launcher=$(java_for_gradle "$java_major")
  # The plugins of Spring Boot 3 need Java 17, even to build for an older version.
  if [ "$launcher" -lt 17 ] && [ "$launcher" = "$(gradle_toolchains | tail -n 1)" ]; then launcher=$(java_for_gradle 17); fi
  for major in $({ gradle_toolchains; echo "$launcher"; } | sort -nu); do
    [ "$major" != "$java_major" ] || continue
    provide_java tools "$major"
    homes+=,$(jdk_home "$place")
    [ "$major" != "$launcher" ] || JAVA_HOME=$(jdk_home "$place")
  done
  mkdir -p "$GRADLE_USER_HOME"
  echo "org.gradle.java.installations.paths=$homes" >"$GRADLE_USER_HOME/gradle.properties"
}

build_with_gradle() {
  local task tasks
  export GRADLE_USER_HOME=$cache/gradle
  local properties=gradle/wrapper/gradle-wrapper.properties from
  [ -f gradlew ] || fail 'this project has no Gradle wrapper: run  gradle wrapper  and commit the generated files'
  chmod +x gradlew
  install_toolchains
  task=${GRADLE_TASK:-}
  if [ -z "$task" ]; then
    task=build
    if grep -qsE 'org\.springframework\.boot|io\.quarkus' "$build"/build.gradle*; then task=build
    elif grep -qsE '\bstage\b' "$build"/build.gradle*; then task=stage
    # The jar of the application plugin lacks the dependencies; its start script has them.
    elif grep -rqsE --include='build.gradle*' "^\s*(application *\{|application\s*\$)|(id|plugin:) *\(?[\"']application[\"']" "$build"; then task='build installDist'; fi
  fi
  if [ -n "${GRADLE_MIRROR:-}" ] && [ -f "$properties" ]; then
    sed -i -E "s,^(distributionUrl *= *).*/,\1${GRADLE_MIRROR%/}/," "$properties"
  fi
  step "Building with Gradle (./gradlew $task)"
  read -ra tasks <<<"$task"
  quietly ./gradlew --no-daemon --console=plain --project-dir "$build" -x test "${tasks[@]}" && return 0
  if [ -f "$properties" ] && ! compgen -G "$cache/gradle/wrapper/dists/*/*/*/bin/gradle" >/dev/null; then
    from=$(sed -nE 's/^distributionUrl *= *//p' "$properties" | tr -d \\)
    fail "cannot download Gradle from $(host_of "$from"), as set in $properties (see above)"
  fi
  fail 'Gradle failed (see above)'
}

# Whether a file of the Maven or Gradle build matches an extended regular expression.
build_mentions() { grep -rqsE --include=pom.xml --include='*.gradle*' --include='*.toml' "$1" .; }

# Whether the app's configuration matches an extended regular expression. Variables would override those settings.
configures() {
  grep -rqsiE --include='application*.properties' --include='application*.y*ml' --exclude-dir={test,test-classes} "^[^#]*($1)" .
}

# Usage: port_variable NAME. A job without a port keeps the app's own setting.
port_variable() { echo "[ -z \"\${PORT:-}\" ] || $(default_variable "$1" '"$PORT"')"; }

# Usage: default_variable NAME VALUE
default_variable() { printf '[ -n "${%s:-}" ] || export %s=%s\n' "$1" "$1" "$2"; }

# Makes frameworks listen on $PORT, and take the scheme and the client's address from the router's headers.
framework_profile() {
  # Tomcat's own list lacks 198.18.0.0/15, which can contain the job network and therefore the router.
  local private='(10|127|169\.254|172\.(1[6-9]|2\d|3[01])|192\.168|100\.(6[4-9]|[7-9]\d|1[01]\d|12[0-7])|198\.1[89])\..*'
  if build_mentions 'org\.springframework\.boot' && ! configures 'forward[-_]?headers|remote[-_]?ip|internal[-_]?proxies'; then
    default_variable SERVER_FORWARD_HEADERS_STRATEGY native
    echo '[ -n "${SERVER_TOMCAT_REMOTEIP_INTERNALPROXIES:-}" ] ||'
    default_variable SERVER_TOMCAT_REMOTEIP_INTERNAL_PROXIES "'$private|0:0:0:0:0:0:0:1|::1|f[cd]..:.*|fe[89ab].:.*'"
  fi
  if build_mentions 'io\.quarkus'; then
    port_variable QUARKUS_HTTP_PORT
    configures 'proxy-address-forwarding' || default_variable QUARKUS_HTTP_PROXY_PROXY_ADDRESS_FORWARDING true
  fi
  if build_mentions 'io\.micronaut'; then port_variable MICRONAUT_SERVER_PORT; fi
}

write_profile() {
  local profile=$build/.profile.d/java.sh
  mkdir -p "$build/.profile.d"
  cat >"$profile" <<PROFILE
export JAVA_HOME="$java_home" PATH="$java_home/bin:\$PATH"
export JAVA_TOOL_OPTIONS="\${JAVA_TOOL_OPTIONS:--XX:MaxRAMPercentage=70.0 -Dfile.encoding=UTF-8}"
export SERVER_PORT="\${SERVER_PORT:-\${PORT:-}}"
PROFILE
  framework_profile >>"$profile"
  # MariaDB's driver rejects jdbc:mysql URLs.
  if build_mentions mariadb-java-client && ! build_mentions mysql-connector; then
    echo 'flynn_mysql_driver=mariadb' >>"$profile"
  fi
  cat "$packs/05-java/lib/jdbc.sh" >>"$profile"
  if [[ -n ${MYSQL_URL:-} ]] && build_mentions mysql-connector; then warn_about_dialect; fi
  if [[ ${DATABASE_URL:-}${MYSQL_URL:-} =~ (postgres(ql)?|mysql2?|mariadb):// && -z ${SPRING_DATASOURCE_URL:-}${DISABLE_SPRING_DATASOURCE_URL:-} ]] &&
    grep -rqs --include='application*.properties' --include='application*.y*ml' datasource .; then
    warn "The app's database replaces spring.datasource of its files: set DISABLE_SPRING_DATASOURCE_URL=true to keep those settings"
  fi
}

# With MySQL's driver, Hibernate locks rows with syntax that MariaDB lacks. The dialect is not changed automatically,
# because MariaDB's expects another schema: sequences, and a native type for UUIDs.
warn_about_dialect() {
  grep -rqs --include='*.java' --include='*.kt' PESSIMISTIC_ . || return 0
  if [[ $(env) = *MariaDBDialect* ]] || grep -rqsI MariaDBDialect .; then return 0; fi
  warn 'The database server is MariaDB. Pessimistic locks need the Hibernate dialect org.hibernate.dialect.MariaDBDialect,' \
    'for example in the variable SPRING_JPA_DATABASE_PLATFORM, or the driver mariadb-java-client.' \
    'Both expect sequences in the schema: see docs/guide/mysql.md before you change an existing database.'
}
