// The load of bench/peers/transactions: `transactions SERVERS PROTOCOL TOPIC PRODUCERS SECONDS`. PROTOCOL is v1 or v2 (KIP-890).
// Each producer commits one transaction after another, and one read_committed consumer reads them all.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
)

const records, partitions, recordBytes, warmUp = 100, 3, 256, time.Second

// The times of one transaction. A commit includes the sending of its records.
type transaction struct {
	committing, committed, seen time.Time
	read                        int
}

var (
	ctx          = context.Background()
	transactions sync.Map
	unseen       sync.WaitGroup
	stopped      atomic.Bool
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func client(options ...kgo.Opt) *kgo.Client {
	if os.Args[2] == "v1" {
		options = append(options, kgo.MaxVersions(kversion.V3_7_0()))
	}
	return must(kgo.NewClient(append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.MetadataMinAge(100*time.Millisecond))...))
}

func produce(topic string, id string, ready func()) {
	// The default of 20 ms after CONCURRENT_TRANSACTIONS would decide Kafka's rate.
	producer := client(kgo.TransactionalID(id), kgo.ConcurrentTransactionsBackoff(time.Millisecond), kgo.ManualFlushing(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	value := make([]byte, recordBytes)
	for number := 0; !stopped.Load(); number++ {
		key, times := fmt.Appendf(nil, "%s %d", id, number), new(transaction)
		transactions.Store(string(key), times)
		unseen.Add(1)
		check(producer.BeginTransaction())
		for at := range int32(records) {
			record := kgo.Record{Topic: topic, Partition: at % partitions, Key: key, Value: value}
			producer.Produce(ctx, &record, func(_ *kgo.Record, err error) { check(err) })
		}
		times.committing = time.Now()
		check(producer.Flush(ctx))
		check(producer.EndTransaction(ctx, kgo.TryCommit))
		times.committed = time.Now()
		ready()
	}
}

func consume(topic string) {
	consumer := client(kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500*time.Millisecond))
	for {
		consumer.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
			found, _ := transactions.Load(string(record.Key))
			times := found.(*transaction)
			if times.read++; times.read == records {
				times.seen = time.Now()
				unseen.Done()
			}
		})
	}
}

func main() {
	topic, seconds := os.Args[3], must(strconv.ParseFloat(os.Args[5], 64))
	length := time.Duration(seconds * float64(time.Second))
	time.AfterFunc(length+2*time.Minute, func() { log.Fatal("timed out waiting for commits or their records") })
	var starting, running sync.WaitGroup
	for number := range must(strconv.Atoi(os.Args[4])) {
		starting.Add(1)
		running.Go(func() { produce(topic, fmt.Sprint(topic, "-", number), sync.OnceFunc(starting.Done)) })
	}
	go consume(topic)
	starting.Wait()
	time.Sleep(warmUp)
	fmt.Println("begin")
	began := time.Now()
	time.Sleep(length)
	stopped.Store(true)
	running.Wait()
	unseen.Wait()

	latencies := map[string][]time.Duration{}
	for _, found := range transactions.Range {
		if times := found.(*transaction); times.committed.After(began) && times.committed.Sub(began) < length {
			latencies["commit"] = append(latencies["commit"], times.committed.Sub(times.committing))
			latencies["visible"] = append(latencies["visible"], times.seen.Sub(times.committing))
		}
	}
	result := map[string]float64{"per_second": float64(len(latencies["commit"])) / seconds}
	for name, all := range latencies {
		slices.Sort(all)
		result[name+" p50"], result[name+" p99"] = all[len(all)/2].Seconds()*1e3, all[len(all)*99/100].Seconds()*1e3
	}
	check(json.NewEncoder(os.Stdout).Encode(result))
}
