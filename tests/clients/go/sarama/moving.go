// The sarama applications of tests/cases/moving. Unlike the other libraries, sarama returns errors during any outage.

package main

import (
	"context"
	"errors"
	"time"

	"github.com/IBM/sarama"
	"tarn/clients/steps"
)

const retryBackoff = 250 * time.Millisecond

type application struct{ steps.Application }

func runApplication(command steps.Application) error {
	a := application{command}
	c := sarama.NewConfig()
	c.ClientID = a.ClientID
	c.Consumer.Offsets.Initial = sarama.OffsetOldest
	switch a.Role {
	case "producer":
		return a.produce(c)
	case "assigned":
		return a.readAssigned(c)
	default:
		return a.readInGroup(c)
	}
}

// A record whose send fails is not sent again.
func (a application) produce(c *sarama.Config) error {
	c.Net.MaxOpenRequests = 1
	c.Producer.Idempotent = true
	c.Producer.RequiredAcks = sarama.WaitForAll
	c.Producer.Return.Successes = true
	c.Producer.Partitioner = sarama.NewManualPartitioner
	producer, err := sarama.NewSyncProducer(a.Brokers, c)
	if err != nil {
		return err
	}
	steps.SendUntilStopped(func(partition int32, value string) {
		message := &sarama.ProducerMessage{Topic: a.Name, Partition: partition, Value: sarama.StringEncoder(value)}
		if _, offset, err := producer.SendMessage(message); err != nil {
			a.Event("error", value, err)
		} else {
			a.Event("record", a.Name, partition, offset, value)
		}
	})
	return nil
}

func (a application) read(messages <-chan *sarama.ConsumerMessage, done func(*sarama.ConsumerMessage)) {
	for message := range messages {
		a.Event("record", message.Topic, message.Partition, message.Offset, string(message.Value))
		done(message)
	}
}

func (a application) readAssigned(c *sarama.Config) error {
	consumer, err := sarama.NewConsumer(a.Brokers, c)
	if err != nil {
		return err
	}
	ended := make(chan error)
	for partition := range int32(steps.MovingPartitions) {
		reader, err := consumer.ConsumePartition(a.Input, partition, sarama.OffsetOldest)
		if err != nil {
			return err
		}
		go func() {
			a.read(reader.Messages(), func(*sarama.ConsumerMessage) {})
			ended <- errors.New("a partition consumer has ended")
		}()
	}
	return <-ended
}

func (a application) readInGroup(c *sarama.Config) error {
	group, err := sarama.NewConsumerGroup(a.Brokers, a.Name, c)
	if err != nil {
		return err
	}
	for {
		if err := group.Consume(context.Background(), []string{a.Input}, a); err != nil {
			a.Event("error", err)
			time.Sleep(retryBackoff)
		}
	}
}

func (application) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (application) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (a application) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	a.read(claim.Messages(), func(message *sarama.ConsumerMessage) { session.MarkMessage(message, "") })
	return nil
}
