// The load of `bench/peers/run` for brokers that do not speak Kafka's protocol, each through its own client:
// `workers nats|iggy ADDR create|delete|single|bulk|read STREAM [NUMBER...]`, with one partition. Its verbs, numbers
// and output are those of load.c.

package main

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const warmUpRecords = 500

// One partition's log. Whatever writes returns when all of it is acked.
type Stream interface {
	create()
	remove()
	writeOne(record []byte)
	// Connects. What it gives writes all it can until then, and says how many records that were.
	writer(record []byte) func(until time.Time) int
	// Each call of what it gives reads one record or more, from the start on, and says how many.
	reader() func() int
}

type Figures map[string]float64

// The measured time.
type Span struct {
	began time.Time
	cpu   time.Duration
}

func loadStream(kind, address, verb, name string, words []string) {
	// With next to no live heap, Go would collect after every few batches, and the client be the limit.
	debug.SetGCPercent(1000)
	number := func(at int) int { return must(strconv.Atoi(words[at])) }
	seconds := func(at int) time.Duration { return time.Duration(number(at)) * time.Second }
	stream := map[string]func(address, name string) Stream{"nats": natsStream, "iggy": iggyStream}[kind](address, name)
	switch verb {
	case "create":
		stream.create()
	case "delete":
		stream.remove()
	case "single":
		single(stream, noise(number(0)), seconds(1))
	case "bulk":
		write := stream.writer(noise(number(0)))
		span := begin()
		report(span.end(write(span.began.Add(seconds(1)))))
	case "read":
		readBack(stream, number(1))
	default:
		panic("use: workers nats|iggy ADDR create|delete|single|bulk|read STREAM [NUMBER...]")
	}
}

// One record in flight.
func single(stream Stream, record []byte, length time.Duration) {
	for range warmUpRecords {
		stream.writeOne(record)
	}
	var times []time.Duration
	span := begin()
	for sent := time.Now(); sent.Sub(span.began) < length; sent = time.Now() {
		stream.writeOne(record)
		times = append(times, time.Since(sent))
	}
	figures := span.end(len(times))
	slices.Sort(times)
	for name, permille := range map[string]int{"p50_us": 500, "p99_us": 990, "p999_us": 999} {
		figures[name] = times[len(times)*permille/1000].Seconds() * 1e6
	}
	report(figures)
}

// All that bulk wrote. The time begins with the first records.
func readBack(stream Stream, records int) {
	next := stream.reader()
	first := next()
	span, count := begin(), first
	for count < records {
		count += next()
	}
	report(span.end(count - first))
}

func begin() Span {
	fmt.Println("begin")
	return Span{time.Now(), cpu()}
}

func (span Span) end(records int) Figures {
	seconds, used := time.Since(span.began).Seconds(), (cpu() - span.cpu).Seconds()
	return Figures{"records": float64(records), "seconds": seconds, "client_cpu_seconds": used}
}

func report(figures Figures) {
	check(json.NewEncoder(os.Stdout).Encode(figures))
}

func cpu() time.Duration {
	var used syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &used))
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}

func noise(bytes int) []byte {
	record := make([]byte, bytes)
	rand.New(rand.NewSource(1)).Read(record)
	return record
}

// The module and version of a broker's client.
func clientOf(kind string) string {
	build, _ := debug.ReadBuildInfo()
	module := map[string]string{"nats": "nats-io/nats.go", "iggy": "apache/iggy/foreign/go"}[kind]
	at := slices.IndexFunc(build.Deps, func(one *debug.Module) bool { return strings.HasSuffix(one.Path, module) })
	return module + " " + build.Deps[at].Version
}
