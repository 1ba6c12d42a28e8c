// A stream of Apache Iggy with one topic of one partition, through its Go client over TCP.

package main

import (
	"io"
	"log"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/apache/iggy/foreign/go/client"
	"github.com/apache/iggy/foreign/go/client/tcp"
	iggy "github.com/apache/iggy/foreign/go/contracts"
)

const (
	// The client does not batch by itself; this is the default of Iggy's own benchmark.
	iggyBatchRecords = 1000
	// A connection has one request in flight, where librdkafka has many.
	iggyWriters = 4
	// The user and the password that brokers.py gives the server.
	iggyLogin = "peers"
)

type Iggy struct {
	client        iggy.Client
	address, name string
	id            iggy.Identifier
}

func iggyStream(address, name string) Stream {
	// The client logs three lines for each connection.
	log.SetOutput(io.Discard)
	return Iggy{iggyClient(address), address, name, must(iggy.NewIdentifier(name))}
}

func iggyClient(address string) iggy.Client {
	connected := must(client.NewIggyClient(client.WithTcp(tcp.WithServerAddress(address))))
	must(connected.LoginUser(iggyLogin, iggyLogin))
	return connected
}

func (stream Iggy) create() {
	must(stream.client.CreateStream(stream.name))
	must(stream.client.CreateTopic(stream.id, stream.name, 1, iggy.CompressionAlgorithmNone, iggy.IggyExpiryNeverExpire, 0, nil))
}

func (stream Iggy) remove() {
	check(stream.client.DeleteStream(stream.id))
}

func (stream Iggy) write(writer iggy.Client, record []byte, count int) {
	batch := slices.Repeat([]iggy.IggyMessage{must(iggy.NewIggyMessage(record))}, count)
	check(writer.SendMessages(stream.id, stream.id, iggy.PartitionId(0), batch))
}

func (stream Iggy) writeOne(record []byte) {
	stream.write(stream.client, record, 1)
}

func (stream Iggy) writer(record []byte) func(time.Time) int {
	clients := []iggy.Client{stream.client}
	for len(clients) < iggyWriters {
		clients = append(clients, iggyClient(stream.address))
	}
	return func(until time.Time) int {
		var records atomic.Int64
		var writers sync.WaitGroup
		for _, own := range clients {
			writers.Go(func() {
				for time.Now().Before(until) {
					stream.write(own, record, iggyBatchRecords)
					records.Add(iggyBatchRecords)
				}
			})
		}
		writers.Wait()
		return int(records.Load())
	}
}

func (stream Iggy) reader() func() int {
	var offset uint64
	return func() int {
		from := iggy.OffsetPollingStrategy(offset)
		found := must(stream.client.PollMessages(stream.id, stream.id, iggy.DefaultConsumer(), from, iggyBatchRecords, false, new(uint32(0))))
		if len(found.Messages) == 0 {
			panic("not all records came")
		}
		offset += uint64(len(found.Messages))
		return len(found.Messages)
	}
}
