//go:build !old

// Kerberos. The tokens of sarama 1.26 are malformed.
package main

import (
	"fmt"
	"os"

	"github.com/IBM/sarama"
)

func init() { kerberos = produceWithKerberos }

// produceWithKerberos takes ADDRESS KRB5_CONF KEYTAB USER REALM TOPIC HANDSHAKE. It produces one record with
// that identity, and prints the record's offset.
func produceWithKerberos(args []string) {
	c := config()
	c.Net.SASL.Enable, c.Net.SASL.Mechanism = true, sarama.SASLTypeGSSAPI
	c.Net.SASL.GSSAPI = sarama.GSSAPIConfig{AuthType: sarama.KRB5_KEYTAB_AUTH, ServiceName: "kafka",
		KerberosConfigPath: args[1], KeyTabPath: args[2], Username: args[3], Realm: args[4]}
	c.Net.SASL.Version = sarama.SASLHandshakeV1
	if args[6] == "none" {
		c.Net.SASL.Version, c.ApiVersionsRequest = sarama.SASLHandshakeV0, false
	}
	producer, err := sarama.NewSyncProducer(args[:1], c)
	var offset int64
	if err == nil {
		_, offset, err = producer.SendMessage(&sarama.ProducerMessage{Topic: args[5], Value: sarama.StringEncoder("sarama")})
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	fmt.Println(offset)
}
