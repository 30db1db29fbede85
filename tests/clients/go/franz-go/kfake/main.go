// Runs franz-go's kfake, an implementation of the Kafka protocol that shares no code with Apache
// Kafka, until its standard input ends.
//
//	kfake TOPIC PARTITIONS PORT...
//
// Each port on loopback gets a broker. The topic is created here, because Kafka's Java client
// fails on kfake's response to CreateTopics.
package main

import (
	"io"
	"log"
	"os"
	"strconv"

	"github.com/twmb/franz-go/pkg/kfake"
)

func main() {
	var numbers []int
	for _, argument := range os.Args[2:] {
		number, err := strconv.Atoi(argument)
		if err != nil {
			log.Fatal(err)
		}
		numbers = append(numbers, number)
	}
	cluster, err := kfake.NewCluster(
		kfake.SeedTopics(int32(numbers[0]), os.Args[1]),
		kfake.Ports(numbers[1:]...),
		kfake.WithLogger(kfake.BasicLogger(os.Stderr, kfake.LogLevelWarn)),
	)
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	log.Print("listening on ", cluster.ListenAddrs())
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		log.Fatal(err)
	}
}
