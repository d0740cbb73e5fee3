<?xml version="1.0" encoding="UTF-8"?>
<!--
  ElasticMQ, which stands in for Amazon SQS. It is apart from Kafka's pom.xml, because the two need other versions of Scala and slf4j.
  elasticmq.sh runs this. A change of this file makes it fetch again.
-->
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>
  <groupId>com.github.walferry</groupId>
  <artifactId>test-elasticmq</artifactId>
  <version>1</version>
  <packaging>pom</packaging>

  <dependencies>
    <dependency>
      <groupId>org.elasticmq</groupId>
      <artifactId>elasticmq-server_2.13</artifactId>
      <version>1.7.1</version>
    </dependency>
  </dependencies>
</project>
