import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts Ottla with both Kafka containers of Testcontainers for Java. tests/testcontainers/run runs this. */
public class Example {
    static void apache() throws Exception {
        var image = DockerImageName.parse("ottla-testcontainers:8.0.0").asCompatibleSubstituteFor("apache/kafka");
        try (var kafka = new KafkaContainer(image)) {
            kafka.start();
            writeAndRead(kafka.getBootstrapServers());
        }
    }

    static void confluent() throws Exception {
        var image = DockerImageName.parse("ottla-testcontainers:8.0.0").asCompatibleSubstituteFor("confluentinc/cp-kafka");
        try (var kafka = new ConfluentKafkaContainer(image)) {
            kafka.start();
            writeAndRead(kafka.getBootstrapServers());
        }
    }

    /** Uses a transaction and a group, because their internal topics must also work with a single node. */
    static void writeAndRead(String servers) throws Exception {
        Map<String, Object> writing = Map.of("bootstrap.servers", servers, "transactional.id", "shop");
        try (var producer = new KafkaProducer<>(writing, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>("orders", "one book")).get();
            producer.commitTransaction();
        }
        Map<String, Object> reading = Map.of("bootstrap.servers", servers, "group.id", "shop", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(reading, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            var records = consumer.poll(Duration.ofSeconds(60));
            if (records.count() != 1 || !records.iterator().next().value().equals("one book")) {
                throw new AssertionError("expected the record that we wrote, but read " + records.count() + " others");
            }
        }
    }

    public static void main(String[] arguments) throws Exception {
        apache();
        confluent();
    }
}
