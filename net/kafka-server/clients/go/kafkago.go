// kafka-go.
package main

import (
	"context"
	"errors"
	"io"
	"iter"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go"
)

type KafkaGo struct {
	Pushed
	addresses  []string
	topic      string
	group      *kafka.ConsumerGroup
	generation atomic.Pointer[kafka.Generation]
}

func newKafkaGo(addresses []string) *KafkaGo {
	return &KafkaGo{Pushed: newPushed(), addresses: addresses}
}

// A new one each time, since it believes for some seconds in the topics that it saw first.
func (one *KafkaGo) client() *kafka.Client {
	return &kafka.Client{Addr: kafka.TCP(one.addresses...), Timeout: patience, Transport: &kafka.Transport{}}
}

func (one *KafkaGo) create(topic string, partitions int32, settings map[string]string) {
	config := kafka.TopicConfig{Topic: topic, NumPartitions: int(partitions), ReplicationFactor: -1}
	for name, value := range settings {
		config.ConfigEntries = append(config.ConfigEntries, kafka.ConfigEntry{ConfigName: name, ConfigValue: value})
	}
	asked := kafka.CreateTopicsRequest{Topics: []kafka.TopicConfig{config}}
	check(must(one.client().CreateTopics(context.Background(), &asked)).Errors[topic])
}

func (one *KafkaGo) delete(topic string) {
	asked := kafka.DeleteTopicsRequest{Topics: []string{topic}}
	check(must(one.client().DeleteTopics(context.Background(), &asked)).Errors[topic])
}

func (one *KafkaGo) topics() []string {
	var names []string
	for _, topic := range must(one.client().Metadata(context.Background(), &kafka.MetadataRequest{})).Topics {
		names = append(names, topic.Name)
	}
	return names
}

func (one *KafkaGo) produce(to Place, how How, records iter.Seq[Record]) []int64 {
	if how.idempotent {
		panic(Cannot("it has no idempotent producer"))
	}
	var messages []kafka.Message
	for record := range records {
		message := kafka.Message{Key: record.key, Value: record.value}
		for _, header := range record.headers {
			message.Headers = append(message.Headers, kafka.Header{Key: header.name, Value: header.value})
		}
		messages = append(messages, message)
	}
	var offsets []int64
	writer := kafka.Writer{
		Addr: kafka.TCP(one.addresses...),
		// The usual one takes connections for good that have died long ago.
		Transport:              &kafka.Transport{},
		Topic:                  to.topic,
		Balancer:               kafka.BalancerFunc(func(kafka.Message, ...int) int { return int(to.partition) }),
		BatchTimeout:           5 * time.Millisecond,
		AllowAutoTopicCreation: true,
		Completion: func(sent []kafka.Message, err error) {
			check(err)
			for _, message := range sent {
				offsets = append(offsets, message.Offset)
			}
		},
	}
	check(writer.RequiredAcks.UnmarshalText([]byte(how.acks)))
	if how.codec != "none" {
		check(writer.Compression.UnmarshalText([]byte(how.codec)))
	}
	check(writer.WriteMessages(context.Background(), messages...))
	check(writer.Close())
	return offsets
}

// Not with its Reader, to which null and empty are the same.
func (one *KafkaGo) read(from Place, count int) []Record {
	var found []Record
	client := one.client()
	for end := time.Now().Add(patience); len(found) < count && time.Now().Before(end); {
		fetched := must(client.Fetch(context.Background(), &kafka.FetchRequest{
			Topic: from.topic, Partition: int(from.partition), Offset: from.offset,
			MinBytes: 1, MaxBytes: 1 << 20, MaxWait: time.Second,
		}))
		check(fetched.Error)
		for {
			message, err := fetched.Records.ReadRecord()
			if errors.Is(err, io.EOF) {
				break
			}
			check(err)
			record := Record{key: must(kafka.ReadAll(message.Key)), value: must(kafka.ReadAll(message.Value))}
			for _, header := range message.Headers {
				record.headers = append(record.headers, Header{header.Key, header.Value})
			}
			// The first batch may begin before the offset.
			if message.Offset >= from.offset && len(found) < count {
				found = append(found, record)
				from.offset = message.Offset + 1
			}
		}
	}
	return found
}

func (one *KafkaGo) offsetOfTime(topic string, partition int32, millis int64) int64 {
	asked := kafka.TimeOffsetOf(int(partition), time.UnixMilli(millis))
	found := must(one.client().ListOffsets(context.Background(), &kafka.ListOffsetsRequest{
		Topics: map[string][]kafka.OffsetRequest{topic: {asked}},
	})).Topics[topic][0]
	check(found.Error)
	for offset := range found.Offsets {
		return offset
	}
	return -1
}

func (one *KafkaGo) join(group, topic string) {
	one.topic = topic
	one.group = must(kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{
		ID: group, Brokers: one.addresses, Topics: []string{topic}, StartOffset: kafka.FirstOffset,
	}))
	go func() {
		for {
			generation, err := one.group.Next(context.Background())
			if errors.Is(err, kafka.ErrGroupClosed) {
				return
			}
			check(err)
			one.generation.Store(generation)
			for _, assigned := range generation.Assignments[topic] {
				generation.Start(func(ended context.Context) { one.follow(assigned, ended) })
			}
		}
	}()
}

func (one *KafkaGo) follow(assigned kafka.PartitionAssignment, ended context.Context) {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: one.addresses, Topic: one.topic, Partition: assigned.ID, MaxWait: time.Second,
	})
	defer reader.Close()
	check(reader.SetOffset(assigned.Offset))
	for {
		message, err := reader.ReadMessage(ended)
		if ended.Err() != nil {
			return
		}
		check(err)
		one.push(Place{message.Topic, int32(message.Partition), message.Offset}, ended.Done())
	}
}

func (one *KafkaGo) partitions() []int32 {
	generation := one.generation.Load()
	if generation == nil {
		return nil
	}
	var partitions []int32
	for _, assigned := range generation.Assignments[one.topic] {
		partitions = append(partitions, int32(assigned.ID))
	}
	return partitions
}

func (one *KafkaGo) commit() {
	offsets := map[int]int64{}
	for _, partition := range one.partitions() {
		if next, polled := one.next[partition]; polled {
			offsets[int(partition)] = next
		}
	}
	check(one.generation.Load().CommitOffsets(map[string]map[int]int64{one.topic: offsets}))
}

func (one *KafkaGo) leave() {
	check(one.group.Close())
}
