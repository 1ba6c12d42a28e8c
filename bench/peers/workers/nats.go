// A stream of NATS JetStream in its file store, through nats.go.

package main

import (
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	// Records that wait for their acks, at most: the client's default.
	natsPendingMax = 4000
	// Records that a reader has asked for; with the default of 500 it waits for its own requests.
	natsPullRecords = 10_000
)

type Nats struct {
	client jetstream.JetStream
	name   string
}

func natsStream(address, name string) Stream {
	failed := jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { check(err) })
	return Nats{must(jetstream.New(must(nats.Connect(address)), failed, jetstream.WithDefaultTimeout(patience),
		jetstream.WithPublishAsyncMaxPending(natsPendingMax))), name}
}

func (stream Nats) create() {
	must(stream.client.CreateStream(ctx, jetstream.StreamConfig{Name: stream.name, Storage: jetstream.FileStorage}))
}

func (stream Nats) remove() {
	check(stream.client.DeleteStream(ctx, stream.name))
}

func (stream Nats) writeOne(record []byte) {
	must(stream.client.Publish(ctx, stream.name, record))
}

func (stream Nats) writer(record []byte) func(time.Time) int {
	wait := jetstream.WithStallWait(patience)
	return func(until time.Time) (records int) {
		for ; time.Now().Before(until); records++ {
			must(stream.client.PublishAsync(stream.name, record, wait))
		}
		select {
		case <-stream.client.PublishAsyncComplete():
			return records
		case <-time.After(patience):
			panic("not all records were acked")
		}
	}
}

func (stream Nats) reader() func() int {
	consumer := must(stream.client.OrderedConsumer(ctx, stream.name, jetstream.OrderedConsumerConfig{}))
	messages := must(consumer.Messages(jetstream.PullMaxMessages(natsPullRecords)))
	// One timer for all: one for each record would be much of the client's work.
	silence, count := time.AfterFunc(patience, func() { panic("not all records came") }), 0
	return func() int {
		must(messages.Next())
		if count++; count%natsPullRecords == 0 {
			silence.Reset(patience)
		}
		return 1
	}
}
