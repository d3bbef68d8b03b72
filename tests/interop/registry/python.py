"""Confluent's serialisers for Python, in the test process."""
import base64

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory


def answer(request):
    client, context = SchemaRegistryClient({"url": request["url"]}), SerializationContext(request["topic"], MessageField.VALUE)
    if "bytes" in request:
        return _read(client, context, request["format"], request["schema"], base64.b64decode(request["bytes"]))
    return base64.b64encode(_write(client, context, request["format"], request["schema"], request["value"])).decode()


def _write(client, context, format, schema, value):
    if format == "AVRO":
        return AvroSerializer(client, schema)(value, context)
    if format == "JSON":
        return JSONSerializer(schema, client)(value, context)
    order = _order_class(schema)
    return ProtobufSerializer(order, client)(json_format.ParseDict(value, order()), context)


def _read(client, context, format, schema, record):
    if format == "AVRO":
        return AvroDeserializer(client)(record, context)
    if format == "JSON":
        return JSONDeserializer(None, schema_registry_client=client)(record, context)
    return json_format.MessageToDict(ProtobufDeserializer(_order_class(schema), {}, client)(record, context))


def _order_class(descriptors):
    return message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(base64.b64decode(descriptors)).file)["shop.Order"]
