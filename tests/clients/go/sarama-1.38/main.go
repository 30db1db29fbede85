// sarama 1.38.1 with its default offset settings, which commit with OffsetCommit v1. Writes ten
// records, runs the group until it has read the last one, and prints how many it processed.
// Arguments: an address and a topic.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/Shopify/sarama"
)

const records = 10

type handler struct {
	lastOffset int64
	processed  int
}

func (*handler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*handler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *handler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		h.processed++
		session.MarkMessage(message, "")
		if message.Offset == h.lastOffset {
			break
		}
	}
	return nil
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	addresses := []string{os.Args[1]}
	topic := os.Args[2]
	config := sarama.NewConfig()
	config.Version = sarama.V2_1_0_0
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest

	var h handler
	producer, err := sarama.NewSyncProducer(addresses, config)
	must(err)
	for range records {
		message := &sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder("v")}
		_, h.lastOffset, err = producer.SendMessage(message)
		must(err)
	}
	must(producer.Close())

	group, err := sarama.NewConsumerGroup(addresses, topic, config)
	must(err)
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	must(group.Consume(ctx, []string{topic}, &h))
	must(group.Close())
	fmt.Printf("processed\t%d\n", h.processed)
}
