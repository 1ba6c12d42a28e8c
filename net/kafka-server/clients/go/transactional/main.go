// The program of transactions/scenarios.py for franz-go and sarama. NAME selects the client.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func commits(number int) bool {
	fmt.Println("open")
	must(fmt.Scanln())
	return number%2 == 1
}

func withFranzGo(servers []string, name string) {
	ctx := context.Background()
	client := must(kgo.NewClient(kgo.SeedBrokers(servers...), kgo.TransactionalID(name), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{name: {0: kgo.NewOffset().At(0)}})))
	for number := range 7 {
		check(client.BeginTransaction())
		for partition := range int32(2) {
			check(client.ProduceSync(ctx, &kgo.Record{Topic: name, Partition: partition, Value: []byte(strconv.Itoa(number))}).FirstErr())
		}
		// Its own API commits only the offsets that a group member has polled, which its own suite covers.
		id, epoch, err := client.ProducerID(ctx)
		check(err)
		offsets := kmsg.TxnOffsetCommitRequest{TransactionalID: name, Group: name, ProducerID: id, ProducerEpoch: epoch, Generation: -1}
		offsets.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: name, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: int64(number)}}}}
		must(offsets.RequestWith(ctx, client))
		check(client.EndTransaction(ctx, kgo.TransactionEndTry(commits(number))))
	}
	for {
		client.PollFetches(ctx).EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
	}
}

func withSarama(servers []string, name string) {
	config := sarama.NewConfig()
	config.Producer.Idempotent, config.Producer.Return.Successes, config.Producer.Transaction.ID = true, true, name
	config.Producer.RequiredAcks, config.Producer.Partitioner = sarama.WaitForAll, sarama.NewManualPartitioner
	config.Net.MaxOpenRequests, config.Consumer.IsolationLevel = 1, sarama.ReadCommitted
	producer := must(sarama.NewSyncProducer(servers, config))
	for number := range 7 {
		check(producer.BeginTxn())
		value := sarama.StringEncoder(strconv.Itoa(number))
		check(producer.SendMessages([]*sarama.ProducerMessage{{Topic: name, Value: value}, {Topic: name, Partition: 1, Value: value}}))
		check(producer.AddOffsetsToTxn(map[string][]*sarama.PartitionOffsetMetadata{name: {{Offset: int64(number)}}}, name))
		if commits(number) {
			check(producer.CommitTxn())
		} else {
			check(producer.AbortTxn())
		}
	}
	for record := range must(must(sarama.NewConsumer(servers, config)).ConsumePartition(name, 0, 0)).Messages() {
		fmt.Println(string(record.Value))
	}
}

func main() {
	map[string]func([]string, string){"franz-go": withFranzGo, "sarama": withSarama}[os.Args[2]](strings.Split(os.Args[1], ","), os.Args[2])
}
