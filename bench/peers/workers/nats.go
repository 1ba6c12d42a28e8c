// The NATS load of `bench/peers/measure latency`, which describes its input and output: `workers nats ADDR turns STREAM`.
// Each record goes to a stream of JetStream's file store, and is timed until its ack.

package main

import (
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func takeTurns(address, stream string) {
	client := must(jetstream.New(must(nats.Connect(address)), jetstream.WithDefaultTimeout(patience)))
	must(client.CreateStream(ctx, jetstream.StreamConfig{Name: stream, Storage: jetstream.FileStorage}))
	for {
		var count int
		var interval time.Duration
		if _, err := fmt.Scan(&count, &interval); err != nil {
			return
		}
		samples := make([]string, count)
		for at := range samples {
			began := time.Now()
			must(client.Publish(ctx, stream, value))
			samples[at] = strconv.FormatInt(time.Since(began).Nanoseconds(), 10)
			// Go's own timers round a short sleep up to a millisecond.
			if left := interval - time.Since(began); left > 0 {
				syscall.Nanosleep(new(syscall.NsecToTimespec(left.Nanoseconds())), nil)
			}
		}
		fmt.Println(strings.Join(samples, " "))
	}
}
