import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.google.protobuf.DescriptorProtos.FileDescriptorSet;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.util.JsonFormat;
import io.confluent.kafka.serializers.protobuf.KafkaProtobufDeserializer;
import io.confluent.kafka.serializers.protobuf.KafkaProtobufSerializer;
import java.util.Map;

/** Confluent's Protobuf serialisers. ../__init__.py describes the lines that this program reads and prints. */
public class Protobuf {
    private static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] arguments) throws Exception {
        for (JsonNode request : JSON.readerFor(JsonNode.class).<JsonNode>readValues(System.in).readAll()) {
            var settings = Map.of("schema.registry.url", request.get("url").asText());
            System.out.println(JSON.writeValueAsString(request.has("bytes") ? read(settings, request) : write(settings, request)));
        }
    }

    private static JsonNode read(Map<String, String> settings, JsonNode request) throws Exception {
        try (var reader = new KafkaProtobufDeserializer<DynamicMessage>()) {
            reader.configure(settings, false);
            return JSON.readTree(JsonFormat.printer().print(reader.deserialize(request.get("topic").asText(), request.get("bytes").binaryValue())));
        }
    }

    private static byte[] write(Map<String, String> settings, JsonNode request) throws Exception {
        var files = FileDescriptorSet.parseFrom(request.get("schema").binaryValue());
        FileDescriptor[] imports = {FileDescriptor.buildFrom(files.getFile(0), new FileDescriptor[0])};
        var order = DynamicMessage.newBuilder(FileDescriptor.buildFrom(files.getFile(1), imports).findMessageTypeByName("Order"));
        JsonFormat.parser().merge(request.get("value").toString(), order);
        try (var writer = new KafkaProtobufSerializer<DynamicMessage>()) {
            writer.configure(settings, false);
            return writer.serialize(request.get("topic").asText(), order.build());
        }
    }
}
