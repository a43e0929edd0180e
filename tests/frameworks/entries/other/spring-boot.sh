# Spring Initializr is a web service, so this follows the tutorial "Developing Your First Spring Boot Application".
# The redirect has an absolute URL, because a relative one would not show which scheme the app sees.
generate() {
  local version
  version=$(pin spring-boot@latest)
  version=${version#*@}
  [ "$version" != latest ] ||
    version=$(curl -fsS https://repo.maven.apache.org/maven2/org/springframework/boot/spring-boot/maven-metadata.xml |
      sed -nE 's|.*<version>([0-9.]+)<.*|\1|p' | sort -V | tail -n 1)
  new_directory
  write pom.xml <<XML
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-parent</artifactId><version>$version</version></parent>
  <groupId>com.example</groupId><artifactId>demo</artifactId><version>0.0.1-SNAPSHOT</version>
  <properties><java.version>21</java.version></properties>
  <dependencies><dependency><groupId>org.springframework.boot</groupId><artifactId>spring-boot-starter-webmvc</artifactId></dependency></dependencies>
  <build><plugins><plugin><groupId>org.springframework.boot</groupId><artifactId>spring-boot-maven-plugin</artifactId></plugin></plugins></build>
</project>
XML
  write src/main/java/com/example/Demo.java <<'JAVA'
package com.example;

import org.springframework.web.servlet.support.ServletUriComponentsBuilder;

@org.springframework.boot.autoconfigure.SpringBootApplication
@org.springframework.stereotype.Controller
public class Demo {
  public static void main(String[] args) { org.springframework.boot.SpringApplication.run(Demo.class, args); }

  @org.springframework.web.bind.annotation.GetMapping("/old")
  String old() { return "redirect:" + ServletUriComponentsBuilder.fromCurrentContextPath().path("/").toUriString(); }

  @org.springframework.web.bind.annotation.PostMapping("/form")
  @org.springframework.web.bind.annotation.ResponseBody
  String form(@org.springframework.web.bind.annotation.RequestParam("name") String name) { return "Received " + name; }
}
JAVA
  write_page src/main/resources/static / 'Hello from Spring Boot'
}

static_directory=src/main/resources/static
upload_options=(--form /form)

check() {
  expect_page / 'Hello from Spring Boot'
  expect_https_redirect /old
  expect_guide_web_command 'Spring Boot'
}
