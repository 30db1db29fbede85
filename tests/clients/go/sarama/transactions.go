//go:build !old

// Transactions, which sarama 1.26 does not have.
package main

import (
	"errors"

	"github.com/IBM/sarama"
	"tarn/clients/steps"
)

func init() { transactions = transact }

func transact(admin sarama.ClusterAdmin) (string, error) {
	c, name := config(), steps.Name("txn")
	c.Producer.Idempotent, c.Net.MaxOpenRequests, c.Producer.Transaction.ID = true, 1, name
	c.Consumer.IsolationLevel = sarama.ReadCommitted
	producer, err := sarama.NewSyncProducer(addresses(), c)
	if err != nil {
		return "", err
	}
	defer producer.Close()
	for _, t := range steps.Transactions {
		err = errors.Join(producer.BeginTxn(), producer.SendMessages([]*sarama.ProducerMessage{{Topic: name, Value: sarama.StringEncoder(t.Value)}}))
		if t.Offset > 0 {
			err = errors.Join(err, producer.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{name: {{Offset: t.Offset}}}, name))
		}
		end := producer.AbortTxn
		if t.Commit {
			end = producer.CommitTxn
		}
		if err = errors.Join(err, end()); err != nil {
			return "", err
		}
	}
	consumer, err := sarama.NewConsumer(addresses(), c)
	if err != nil {
		return "", err
	}
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(name, 0, sarama.OffsetOldest)
	if err != nil {
		return "", err
	}
	defer partition.Close()
	values := []string{string((<-partition.Messages()).Value), string((<-partition.Messages()).Value)}
	offsets, err := admin.ListConsumerGroupOffsets(name, map[string][]int32{name: {0}})
	if err != nil {
		return "", err
	}
	return steps.Transacted(values, offsets.GetBlock(name, 0).Offset), nil
}
