<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>quoral</groupId>
  <artifactId>dynamodb-programs</artifactId>
  <version>0</version>
  <dependencies>
    <dependency><groupId>software.amazon.awssdk</groupId><artifactId>dynamodb</artifactId><version>2.59.7</version></dependency>
    <dependency><groupId>com.amazonaws</groupId><artifactId>dynamodb-lock-client</artifactId><version>1.4.0</version></dependency>
  </dependencies>
</project>
