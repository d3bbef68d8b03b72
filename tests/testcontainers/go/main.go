// Starts Ottla with the Kafka module of Testcontainers for Go, writes a record and reads it back. tests/testcontainers/run runs this.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
	"github.com/twmb/franz-go/pkg/kgo"
)

func example(ctx context.Context) error {
	container, err := kafka.Run(ctx, "ottla-testcontainers:8.0.0")
	defer testcontainers.TerminateContainer(container)
	if err != nil {
		return err
	}
	brokers, err := container.Brokers(ctx)
	if err != nil {
		return err
	}
	return writeAndRead(ctx, brokers)
}

func writeAndRead(ctx context.Context, brokers []string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup("shop"), kgo.ConsumeTopics("orders"))
	if err != nil {
		return err
	}
	defer client.Close()
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("one book")}).FirstErr(); err != nil {
		return err
	}
	fetches := client.PollFetches(ctx)
	if records := fetches.Records(); len(records) != 1 || string(records[0].Value) != "one book" {
		return fmt.Errorf("expected the record that we wrote, but read %v: %v", records, fetches.Err())
	}
	return nil
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := example(ctx); err != nil {
		log.Fatal(err)
	}
}
