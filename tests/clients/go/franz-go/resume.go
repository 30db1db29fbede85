package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

// resume goes on where a group was: it reads so many records, commits, and leaves.
// It prints `read PARTITION:OFFSET` for each record.
func resume(addresses, group, topic, count string) {
	left, err := strconv.Atoi(count)
	if err != nil {
		panic(err)
	}
	consumer, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(addresses, ",")...),
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		panic(err)
	}
	defer consumer.Close()
	for left > 0 {
		fetches := consumer.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { fmt.Fprintln(os.Stderr, err) })
		fetches.EachRecord(func(r *kgo.Record) {
			fmt.Printf("read %d:%d\n", r.Partition, r.Offset)
			left--
		})
	}
	if err := consumer.CommitUncommittedOffsets(context.Background()); err != nil {
		panic(err)
	}
}
