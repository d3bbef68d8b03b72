import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import io.confluent.kafka.schemaregistry.avro.AvroSchema;
import io.confluent.kafka.schemaregistry.avro.AvroSchemaUtils;
import io.confluent.kafka.schemaregistry.client.rest.RestService;
import io.confluent.kafka.serializers.KafkaAvroDeserializer;
import io.confluent.kafka.serializers.KafkaAvroSerializer;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;

/** Confluent's Avro serialisers, and JSON through its client. ../__init__.py describes the lines that this program reads and prints. */
public class AvroAndJson {
    private static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] arguments) throws Exception {
        for (JsonNode request : JSON.readerFor(JsonNode.class).<JsonNode>readValues(System.in).readAll()) {
            String url = request.get("url").asText(), topic = request.get("topic").asText();
            boolean isAvro = request.get("format").asText().equals("AVRO");
            System.out.println(JSON.writeValueAsString(isAvro ? avro(url, topic, request) : json(url, topic, request)));
        }
    }

    private static Object avro(String url, String topic, JsonNode request) throws Exception {
        var settings = Map.of("schema.registry.url", url);
        if (request.has("bytes")) {
            try (var reader = new KafkaAvroDeserializer()) {
                reader.configure(settings, false);
                return JSON.readTree(AvroSchemaUtils.toJson(reader.deserialize(topic, request.get("bytes").binaryValue())));
            }
        }
        try (var writer = new KafkaAvroSerializer()) {
            writer.configure(settings, false);
            return writer.serialize(topic, AvroSchemaUtils.toObject(request.get("value"), new AvroSchema(request.get("schema").asText())));
        }
    }

    /** The jar lacks the serialiser for JSON Schema: the requests are those of Confluent's client, but the framing is ours. */
    private static Object json(String url, String topic, JsonNode request) throws Exception {
        var registry = new RestService(url);
        if (request.has("bytes")) {
            var record = ByteBuffer.wrap(request.get("bytes").binaryValue());
            if (record.get() != 0 || !registry.getId(record.getInt(), topic + "-value").getSchemaType().equals("JSON")) {
                throw new IllegalStateException("the record does not name a JSON schema");
            }
            return JSON.readTree(record.array(), record.position(), record.remaining());
        }
        int id = registry.registerSchema(request.get("schema").asText(), "JSON", List.of(), topic + "-value").getId();
        byte[] payload = JSON.writeValueAsBytes(request.get("value"));
        return ByteBuffer.allocate(1 + Integer.BYTES + payload.length).put((byte) 0).putInt(id).put(payload).array();
    }
}
