// franz-go as a member of a share group, behind the line protocol of `share-groups/Sharer.java`.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var words = map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject, "renew": kgo.AckRenew}

func main() {
	var failed atomic.Bool
	member, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(os.Args[3], ",")...), kgo.ShareGroup(os.Args[1]),
		kgo.ConsumeTopics(os.Args[2]), kgo.ShareMaxRecords(20), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { failed.CompareAndSwap(false, results.Error() != nil) }))
	if err != nil {
		panic(err)
	}
	defer member.Close()
	var held []*kgo.Record
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var told []string
		if word, isWord := words[in.Text()]; isWord {
			failed.Store(false)
			member.MarkAcks(word, held...)
			if member.FlushAcks(context.Background()) == nil && !failed.Load() {
				for _, one := range held {
					told = append(told, string(one.Value))
				}
			}
		} else {
			soon, cancel := context.WithTimeout(context.Background(), 200*time.Millisecond)
			held = member.PollFetches(soon).Records()
			cancel()
			for _, one := range held {
				told = append(told, fmt.Sprintf("%s:%d", one.Value, one.DeliveryCount()))
			}
		}
		fmt.Println(strings.Join(told, " "))
	}
}
