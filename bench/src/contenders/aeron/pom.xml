<?xml version="1.0" encoding="UTF-8"?>
<!-- Dependencies of the `aeron` contender in `bench taps`. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tollgate</groupId>
  <artifactId>bench-aeron</artifactId>
  <version>0.1.0</version>
  <packaging>pom</packaging>
  <licenses>
    <license><name>Apache-2.0</name></license>
  </licenses>

  <dependencies>
    <dependency>
      <groupId>io.aeron</groupId>
      <artifactId>aeron-all</artifactId>
      <version>1.51.0</version>
    </dependency>
  </dependencies>

  <build>
    <plugins>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.11.0</version>
      </plugin>
    </plugins>
  </build>
</project>
