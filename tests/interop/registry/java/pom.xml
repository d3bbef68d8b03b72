<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Confluent does not publish to Maven Central, but these two jars contain its classes. Nothing else in them is used. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>ottla.tests</groupId>
  <artifactId>serialisers</artifactId>
  <version>1</version>
  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <configuration>
          <artifactItems>
            <!-- Confluent 7.7.0: the registry's client, the Avro serialisers and Connect's Avro converter -->
            <artifactItem>
              <groupId>com.snowflake</groupId><artifactId>snowflake-kafka-connector</artifactId><version>2.5.0</version>
              <destFileName>AvroAndJson.jar</destFileName>
            </artifactItem>
            <!-- Confluent 5.5.3: the Protobuf serialisers -->
            <artifactItem>
              <groupId>org.apache.pinot</groupId><artifactId>pinot-protobuf</artifactId><version>0.12.0</version><classifier>shaded</classifier>
              <destFileName>Protobuf.jar</destFileName>
            </artifactItem>
          </artifactItems>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
