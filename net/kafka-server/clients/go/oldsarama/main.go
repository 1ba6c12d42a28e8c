// Shopify's sarama with its default version: `oldsarama SERVER NAME`. See old-clients/scenarios.py.
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/Shopify/sarama"
)

type member struct{}

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	record := <-claim.Messages()
	fmt.Println(record.Offset)
	session.MarkMessage(record, "")
	session.Commit()
	return nil
}

func main() {
	servers, name := os.Args[1:2], os.Args[2]
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	must(must(sarama.NewClusterAdmin(servers, config)).ListTopics())
	record := &sarama.ProducerMessage{Topic: name, Value: sarama.StringEncoder("record")}
	check(must(sarama.NewSyncProducer(servers, config)).SendMessages([]*sarama.ProducerMessage{record}))
	group := must(sarama.NewConsumerGroup(servers, name, config))
	check(group.Consume(context.Background(), []string{name}, member{}))
	check(group.Close())
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
