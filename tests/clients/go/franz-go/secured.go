// franz-go at each secured listener: it creates a topic, produces, and reads in a group.
// The arguments and the files are described in tests/cases/security/clients.rs.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"tarn/clients/steps"
)

func secured(folder string, ways []string) {
	file := func(name string) []byte {
		content, err := os.ReadFile(folder + "/" + name)
		if err != nil {
			panic(err)
		}
		return content
	}
	password := string(file("password"))
	mechanisms := map[string]sasl.Mechanism{
		"PLAIN":         plain.Auth{User: "alice", Pass: password}.AsMechanism(),
		"SCRAM-SHA-256": scram.Auth{User: "alice", Pass: password}.AsSha256Mechanism(),
		"SCRAM-SHA-512": scram.Auth{User: "alice", Pass: password}.AsSha512Mechanism(),
		"OAUTHBEARER":   oauth.Auth{Token: string(file("token"))}.AsMechanism(),
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(file("ca.pem"))
	own, err := tls.X509KeyPair(file("alice.pem"), file("alice.key"))
	if err != nil {
		panic(err)
	}
	for _, way := range ways {
		parts := strings.Split(way, "/")
		topic, address, protocol, mechanism := parts[0], parts[1], parts[2], parts[3]
		options := []kgo.Opt{kgo.SeedBrokers(address), kgo.ConsumerGroup(topic)}
		if strings.HasSuffix(protocol, "SSL") {
			options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: roots, Certificates: []tls.Certificate{own}}))
		}
		if protocol != "SSL" {
			options = append(options, kgo.SASL(mechanisms[mechanism]))
		}
		steps.Step(topic, func() (string, error) { return writeAndRead(client(options...), topic) })
	}
}

func writeAndRead(c *kgo.Client, topic string) (string, error) {
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), steps.Limit)
	defer cancel()
	if _, err := kadm.NewClient(c).CreateTopic(ctx, 1, 1, nil, topic); err != nil {
		return "", err
	}
	c.AddConsumeTopics(topic)
	for range steps.Records {
		if err := c.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("v")}).FirstErr(); err != nil {
			return "", err
		}
	}
	read := 0
	for read < steps.Records {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return "", err
		}
		read += fetches.NumRecords()
	}
	return fmt.Sprintf("%d read", read), c.CommitUncommittedOffsets(ctx)
}
