// Confluent's serialisers for Go. ../__init__.py describes the lines that this program reads and prints.
// For Avro and JSON Schema they derive the schema from the struct, as in most Go programs.
package main

import (
	"encoding/base64"
	"encoding/json"
	"os"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type Customer struct {
	Name string `avro:"name" json:"name"`
}

type Line struct {
	Item  string  `avro:"item" json:"item"`
	Price float64 `avro:"price" json:"price"`
}

type Order struct {
	Number   int32             `avro:"number" json:"number"`
	Customer Customer          `avro:"customer" json:"customer"`
	Lines    []Line            `avro:"lines" json:"lines"`
	Labels   map[string]string `avro:"labels" json:"labels"`
	State    string            `avro:"state" json:"state"`
	Pickup   bool              `avro:"pickup" json:"pickup"`
}

type request struct {
	URL, Format, Topic, Schema string
	Value                      json.RawMessage
	Bytes                      []byte
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for input.More() {
		var asked request
		check(input.Decode(&asked))
		client := must(schemaregistry.NewClient(schemaregistry.NewConfig(asked.URL)))
		if asked.Bytes == nil {
			check(output.Encode(write(client, asked)))
		} else {
			check(output.Encode(read(client, asked)))
		}
	}
}

func write(client schemaregistry.Client, asked request) []byte {
	var order Order
	check(json.Unmarshal(asked.Value, &order))
	switch asked.Format {
	case "AVRO":
		return must(must(avrov2.NewSerializer(client, serde.ValueSerde, avrov2.NewSerializerConfig())).Serialize(asked.Topic, &order))
	case "JSON":
		return must(must(jsonschema.NewSerializer(client, serde.ValueSerde, jsonschema.NewSerializerConfig())).Serialize(asked.Topic, &order))
	default:
		message := orderType(asked.Schema).New().Interface()
		check(protojson.Unmarshal(asked.Value, message))
		return must(must(protobuf.NewSerializer(client, serde.ValueSerde, protobuf.NewSerializerConfig())).Serialize(asked.Topic, message))
	}
}

func read(client schemaregistry.Client, asked request) any {
	var order Order
	switch asked.Format {
	case "AVRO":
		check(must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig())).DeserializeInto(asked.Topic, asked.Bytes, &order))
	case "JSON":
		config := jsonschema.NewDeserializerConfig()
		config.EnableValidation = true
		check(must(jsonschema.NewDeserializer(client, serde.ValueSerde, config)).DeserializeInto(asked.Topic, asked.Bytes, &order))
	default:
		reader := must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		check(reader.ProtoRegistry.RegisterMessage(orderType(asked.Schema)))
		return json.RawMessage(must(protojson.Marshal(must(reader.Deserialize(asked.Topic, asked.Bytes)).(proto.Message))))
	}
	return order
}

func orderType(descriptors string) protoreflect.MessageType {
	var files descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(descriptors)), &files))
	return must(dynamicpb.NewTypes(must(protodesc.NewFiles(&files))).FindMessageByName("shop.Order"))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
