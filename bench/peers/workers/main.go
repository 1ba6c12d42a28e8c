// A producer and workers at one queue, all at once: `workers kafka|flumen|nats ADDR settle QUEUE WORKERS TAKE SECONDS`.
// Each worker takes up to TAKE messages, settles them, and waits until the broker has confirmed that. Prints how many
// were settled in a second. The verb `turns` is in nats.go.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// Messages that are produced and not settled, at most.
	openMax = 10_000
	// The default of Kafka's Java client.
	batchBytes = 16 * 1024
	warmUp     = time.Second
	patience   = 20 * time.Second
)

var (
	ctx   = context.Background()
	value = make([]byte, 256)
	over  atomic.Bool
)

type Queue struct {
	produce func()
	// Connects a worker. Each call of what it gives settles some messages, and says how many.
	worker func() func() int
	remove func()
}

func main() {
	switch words := os.Args[1:]; words[2] {
	case "settle":
		loadQueue(words[0], words[1], words[3], words[4:])
	case "turns":
		takeTurns(words[1], words[3])
	default:
		panic("unknown verb " + words[2] + "; use settle or turns")
	}
}

func loadQueue(kind, address, name string, words []string) {
	workers, take, seconds := must(strconv.Atoi(words[0])), must(strconv.Atoi(words[1])), must(strconv.Atoi(words[2]))
	var queue Queue
	if kind == "nats" {
		queue = workQueue(address, name, take)
	} else {
		queue = shareGroup(address, name, take, kind == "flumen")
	}
	var settled, begun atomic.Int64
	open := make(chan struct{}, openMax)
	go func() {
		for !over.Load() {
			open <- struct{}{}
			queue.produce()
		}
	}()
	for range workers {
		go func() {
			for settle, own := queue.worker(), 0; !over.Load(); {
				count := settle()
				if own == 0 && count > 0 {
					begun.Add(1)
				}
				own += count
				settled.Add(int64(count))
				for range count {
					<-open
				}
			}
		}()
	}
	// Members get their partitions with a heartbeat, seconds after they have joined.
	for until := time.Now().Add(patience); begun.Load() < int64(workers) && time.Now().Before(until); {
		time.Sleep(10 * time.Millisecond)
	}
	time.Sleep(warmUp)
	began, before := time.Now(), settled.Load()
	time.Sleep(time.Duration(seconds) * time.Second)
	fmt.Printf("{\"per_second\": %f}\n", float64(settled.Load()-before)/time.Since(began).Seconds())
	over.Store(true)
	queue.remove()
}

func shareGroup(address, name string, take int, isQueue bool) Queue {
	seeds := kgo.SeedBrokers(address)
	producer := must(kgo.NewClient(seeds, kgo.DefaultProduceTopic(name), kgo.ProducerLinger(0),
		kgo.ProducerBatchMaxBytes(batchBytes), kgo.ProducerBatchCompression(kgo.NoCompression())))
	admin, settings := kadm.NewClient(producer), map[string]*string{}
	if isQueue {
		settings["queue"] = new("true")
	}
	must(admin.CreateTopic(ctx, 1, -1, settings, name))
	fromTheStart(producer, name)
	return Queue{
		produce: func() { producer.Produce(ctx, kgo.SliceRecord(value), func(_ *kgo.Record, err error) { check(err) }) },
		worker: func() func() int {
			member := must(kgo.NewClient(seeds, kgo.ShareGroup(name), kgo.ConsumeTopics(name), kgo.ShareMaxRecords(int32(take)),
				kgo.FetchMaxWait(500*time.Millisecond),
				kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { check(results.Error()) })))
			return func() int {
				records := member.PollFetches(ctx).Records()
				member.MarkAcks(kgo.AckAccept, records...)
				check(member.FlushAcks(ctx))
				return len(records)
			}
		},
		remove: func() { must(admin.DeleteTopic(ctx, name)) },
	}
}

func fromTheStart(client *kgo.Client, group string) {
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: group,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: new("earliest")}},
	}}
	check(kerr.ErrorForCode(must(request.RequestWith(ctx, client)).Resources[0].ErrorCode))
}

func workQueue(address, name string, take int) Queue {
	connect := func() nats.JetStreamContext {
		return must(must(nats.Connect(address)).JetStream(nats.PublishAsyncMaxPending(2*openMax), nats.MaxWait(patience)))
	}
	producer := connect()
	must(producer.AddStream(&nats.StreamConfig{Name: name, Retention: nats.WorkQueuePolicy, Storage: nats.FileStorage}))
	must(producer.AddConsumer(name, &nats.ConsumerConfig{Durable: name, AckPolicy: nats.AckExplicitPolicy, MaxAckPending: openMax}))
	return Queue{
		produce: func() { must(producer.PublishAsync(name, value)) },
		worker: func() func() int {
			member := must(connect().PullSubscribe("", name, nats.Bind(name, name)))
			return func() int {
				messages, err := member.Fetch(take)
				if !errors.Is(err, nats.ErrTimeout) {
					check(err)
				}
				// Acks are taken in order: the answer to the last one stands for all.
				for at, message := range messages {
					if at < len(messages)-1 {
						check(message.Ack())
					} else {
						check(message.AckSync())
					}
				}
				return len(messages)
			}
		},
		remove: func() { check(producer.DeleteStream(name)) },
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// What fails while the queue is deleted says nothing.
func check(err error) {
	if err != nil && !over.Load() {
		panic(err)
	}
}
