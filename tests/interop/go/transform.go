package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// transform copies `count` records of a topic to TOPIC-out as a member of a group, in small transactions. It aborts every third one.
// Each transaction begins right after the one before, while the coordinator is still writing that one's markers.
func transform(ctx context.Context, options []kgo.Opt, topic string, count int) error {
	session, err := kgo.NewGroupTransactSession(append(options, kgo.TransactionalID(topic), kgo.ConsumerGroup(topic),
		kgo.ConsumeTopics(topic), kgo.DefaultProduceTopic(topic+"-out"), kgo.FetchMaxWait(20*time.Millisecond),
		kgo.ProducerLinger(0))...)
	if err != nil {
		return err
	}
	defer session.Close()
	for round := 1; count > 0; round++ {
		fetches := session.PollRecords(ctx, 5)
		if err := errors.Join(fetches.Err(), session.Begin()); err != nil {
			return err
		}
		for _, read := range fetches.Records() {
			session.Produce(ctx, &kgo.Record{Key: read.Key, Value: read.Value, Headers: read.Headers}, nil)
		}
		if round%2 == 0 {
			// Some aborts come after the records are in the log, and some while they are on their way.
			if err := session.Client().Flush(ctx); err != nil {
				return err
			}
		}
		committed, err := session.End(ctx, round%3 != 0)
		if err != nil {
			return fmt.Errorf("transaction %d: %w", round, err)
		}
		if committed {
			count -= fetches.NumRecords()
		}
	}
	return nil
}
