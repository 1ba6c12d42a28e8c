// sarama.
package main

import (
	"context"
	"errors"
	"io"
	"iter"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
)

type Sarama struct {
	Pushed
	addresses []string
	topic     string
	group     sarama.ConsumerGroup
	session   atomic.Value
}

func newSarama(addresses []string) *Sarama {
	return &Sarama{Pushed: newPushed(), addresses: addresses}
}

func (one *Sarama) admin() sarama.ClusterAdmin {
	return must(sarama.NewClusterAdmin(one.addresses, sarama.NewConfig()))
}

func (one *Sarama) create(topic string, partitions int32, settings map[string]string) {
	admin := one.admin()
	defer admin.Close()
	detail := sarama.TopicDetail{NumPartitions: partitions, ReplicationFactor: -1, ConfigEntries: map[string]*string{}}
	for name, value := range settings {
		detail.ConfigEntries[name] = &value
	}
	check(admin.CreateTopic(topic, &detail, false))
}

func (one *Sarama) delete(topic string) {
	admin := one.admin()
	defer admin.Close()
	check(admin.DeleteTopic(topic))
}

func (one *Sarama) topics() []string {
	admin := one.admin()
	defer admin.Close()
	return slices.Collect(maps.Keys(must(admin.ListTopics())))
}

func (one *Sarama) produce(to Place, how How, records iter.Seq[Record]) []int64 {
	config := sarama.NewConfig()
	check(config.Producer.Compression.UnmarshalText([]byte(how.codec)))
	acks := map[string]sarama.RequiredAcks{"1": sarama.WaitForLocal, "all": sarama.WaitForAll}
	config.Producer.RequiredAcks = acks[how.acks]
	config.Producer.Idempotent = how.idempotent
	config.Net.MaxOpenRequests = 1
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Return.Successes = true
	// A node needs longer to start than the usual 3 times.
	config.Producer.Retry.Max = int(patience / config.Producer.Retry.Backoff)
	producer := must(sarama.NewAsyncProducer(one.addresses, config))
	var unacked sync.WaitGroup
	go func() {
		for record := range records {
			message := &sarama.ProducerMessage{Topic: to.topic, Partition: to.partition}
			// An encoder of null is not the same as none.
			if record.key != nil {
				message.Key = sarama.ByteEncoder(record.key)
			}
			if record.value != nil {
				message.Value = sarama.ByteEncoder(record.value)
			}
			for _, header := range record.headers {
				message.Headers = append(message.Headers, sarama.RecordHeader{Key: []byte(header.name), Value: header.value})
			}
			unacked.Add(1)
			producer.Input() <- message
		}
		// Sarama may fail a retry once the producer is closing.
		unacked.Wait()
		producer.AsyncClose()
	}()
	go func() {
		for failed := range producer.Errors() {
			panic(failed)
		}
	}()
	var offsets []int64
	for sent := range producer.Successes() {
		offsets = append(offsets, sent.Offset)
		unacked.Done()
	}
	return offsets
}

func (one *Sarama) read(from Place, count int) []Record {
	consumer := must(sarama.NewConsumer(one.addresses, sarama.NewConfig()))
	defer consumer.Close()
	partition := must(consumer.ConsumePartition(from.topic, from.partition, from.offset))
	defer partition.Close()
	var found []Record
	for end := time.After(patience); len(found) < count; {
		select {
		case message := <-partition.Messages():
			record := Record{key: message.Key, value: message.Value}
			for _, header := range message.Headers {
				record.headers = append(record.headers, Header{string(header.Key), header.Value})
			}
			found = append(found, record)
		case <-end:
			return found
		}
	}
	return found
}

func (one *Sarama) offsetOfTime(topic string, partition int32, millis int64) int64 {
	client := must(sarama.NewClient(one.addresses, sarama.NewConfig()))
	defer client.Close()
	return must(client.GetOffset(topic, partition, millis))
}

func (one *Sarama) join(group, topic string) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	one.topic = topic
	one.group = must(sarama.NewConsumerGroup(one.addresses, group, config))
	go func() {
		// Each round is a generation of the group.
		for {
			err := one.group.Consume(context.Background(), []string{topic}, one)
			if errors.Is(err, sarama.ErrClosedConsumerGroup) {
				return
			}
			// Sarama leaves it to the application to join again after the coordinator's connection breaks.
			if errors.Is(err, io.EOF) || errors.As(err, new(*net.OpError)) {
				time.Sleep(config.Metadata.Retry.Backoff)
				continue
			}
			check(err)
		}
	}()
}

func (one *Sarama) Setup(session sarama.ConsumerGroupSession) error {
	one.session.Store(session)
	return nil
}

func (one *Sarama) Cleanup(sarama.ConsumerGroupSession) error {
	return nil
}

func (one *Sarama) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		one.push(Place{message.Topic, message.Partition, message.Offset}, session.Context().Done())
	}
	return nil
}

func (one *Sarama) partitions() []int32 {
	session, joined := one.session.Load().(sarama.ConsumerGroupSession)
	if !joined {
		return nil
	}
	return session.Claims()[one.topic]
}

func (one *Sarama) commit() {
	session := one.session.Load().(sarama.ConsumerGroupSession)
	for partition, offset := range one.next {
		session.MarkOffset(one.topic, partition, offset, "")
	}
	session.Commit()
}

func (one *Sarama) leave() {
	check(one.group.Close())
}
