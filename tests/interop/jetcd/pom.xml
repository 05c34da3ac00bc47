<!-- Names the libraries of Check.java, which `java` runs from its source. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>quoin</groupId>
  <artifactId>interop</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>io.etcd</groupId>
      <artifactId>jetcd-core</artifactId>
      <version>0.8.7</version>
    </dependency>
  </dependencies>
</project>
