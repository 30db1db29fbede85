// The franz-go applications of tests/cases/moving.

package main

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"tarn/clients/steps"
)

type application struct{ steps.Application }

func runApplication(command steps.Application) error {
	a := application{command}
	switch a.Role {
	case "producer":
		return a.produce()
	case "assigned":
		return a.read()
	case "classic":
		return a.read(kgo.ConsumerGroup(a.Name), kgo.AutoCommitInterval(steps.CommitInterval))
	case "consumer":
		return a.read(kgo.ConsumerGroup(a.Name), kgo.AutoCommitInterval(steps.CommitInterval), kgo.ServerSideBalancer())
	default:
		return a.copy()
	}
}

func (a application) options(own ...kgo.Opt) []kgo.Opt {
	return append(own, kgo.SeedBrokers(a.Brokers...), kgo.ClientID(a.ClientID), kgo.AlwaysRetryEOF(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

func (a application) record(r *kgo.Record) {
	a.Event("record", r.Topic, r.Partition, r.Offset, string(r.Value))
}

func (a application) fetchError(_ string, _ int32, err error) { a.Event("error", err) }

func (a application) produce() error {
	producer, err := kgo.NewClient(a.options()...)
	if err != nil {
		return err
	}
	steps.SendUntilStopped(func(partition int32, value string) {
		record := &kgo.Record{Topic: a.Name, Partition: partition, Value: []byte(value)}
		producer.Produce(context.Background(), record, func(r *kgo.Record, err error) {
			if err != nil {
				a.Event("fatal", err)
			} else {
				a.record(r)
			}
		})
	})
	return producer.Flush(context.Background())
}

func (a application) read(own ...kgo.Opt) error {
	consumer, err := kgo.NewClient(append(a.options(own...), kgo.ConsumeTopics(a.Input))...)
	if err != nil {
		return err
	}
	for {
		fetches := consumer.PollFetches(context.Background())
		fetches.EachError(a.fetchError)
		fetches.EachRecord(a.record)
	}
}

// A session aborts and rewinds by itself. It must be replaced if it returns an error.
func (a application) copy() error {
	for {
		session, err := kgo.NewGroupTransactSession(
			a.options(kgo.TransactionalID(a.Name), kgo.ConsumerGroup(a.Name), kgo.ConsumeTopics(a.Input))...)
		if err != nil {
			return err
		}
		for err == nil {
			time.Sleep(steps.CommitInterval)
			err = a.transact(session)
		}
		a.Event("error", err)
		session.Close()
	}
}

func (a application) transact(session *kgo.GroupTransactSession) error {
	ctx := context.Background()
	fetches := session.PollFetches(ctx)
	fetches.EachError(a.fetchError)
	if err := session.Begin(); err != nil {
		return err
	}
	var copies []*kgo.Record
	fetches.EachRecord(func(r *kgo.Record) {
		copies = append(copies, &kgo.Record{Topic: a.Name, Partition: r.Partition, Value: r.Value})
	})
	err := session.ProduceSync(ctx, copies...).FirstErr()
	if err != nil {
		a.Event("error", err)
	}
	_, err = session.End(ctx, err == nil)
	return err
}
