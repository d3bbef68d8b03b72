// Confluent's serialisers for JavaScript. ../__init__.py describes the lines that this program reads and prints.
const fs = require("node:fs");
const { createFileRegistry, createMutableRegistry, fromBinary, fromJson, toJson } = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");

const { VALUE } = confluent.SerdeType;

function orderType(descriptors) {
  return createFileRegistry(fromBinary(FileDescriptorSetSchema, Buffer.from(descriptors, "base64"))).getMessage("shop.Order");
}

async function write(client, { format, topic, schema, value }) {
  if (format === "PROTOBUF") {
    const type = orderType(schema);
    const settings = { autoRegisterSchemas: true, registry: createMutableRegistry(type) };
    return new confluent.ProtobufSerializer(client, VALUE, settings).serialize(topic, fromJson(type, value));
  }
  await client.register(`${topic}-value`, { schemaType: format, schema });
  const Serializer = format === "AVRO" ? confluent.AvroSerializer : confluent.JsonSerializer;
  return new Serializer(client, VALUE, { useLatestVersion: true, validate: true }).serialize(topic, value);
}

async function read(client, { format, topic, schema, bytes }) {
  const Deserializer = { AVRO: confluent.AvroDeserializer, JSON: confluent.JsonDeserializer, PROTOBUF: confluent.ProtobufDeserializer }[format];
  const value = await new Deserializer(client, VALUE, { validate: true }).deserialize(topic, Buffer.from(bytes, "base64"));
  return format === "PROTOBUF" ? toJson(orderType(schema), value) : value;
}

async function main() {
  for (const line of fs.readFileSync(0, "utf8").trim().split("\n")) {
    const request = JSON.parse(line);
    const client = new confluent.SchemaRegistryClient({ baseURLs: [request.url] });
    console.log(JSON.stringify(request.bytes ? await read(client, request) : (await write(client, request)).toString("base64")));
  }
}

main();
