// franz-go with a Kerberos login: `kerberized send|acks|logins SERVERS KEYTAB PRINCIPAL`.
package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
)

const round = 4 * time.Second

func main() {
	user, realm, _ := strings.Cut(os.Args[4], "@")
	tickets := client.NewWithKeytab(user, realm, must(keytab.Load(os.Args[3])), must(config.Load(os.Getenv("KRB5_CONFIG"))))
	check(tickets.Login())
	map[string]func([]kgo.Opt){"send": send, "acks": acks, "logins": logins}[os.Args[1]]([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[2], ",")...),
		kgo.SASL(kerberos.Auth{Client: tickets, Service: "kafka", PersistAfterAuth: true}.AsMechanism()),
		kgo.MetadataMinAge(500 * time.Millisecond), kgo.DefaultProduceTopic("load"), kgo.ProducerLinger(0),
	})
}

func produce(producer *kgo.Client) time.Duration {
	time.Sleep(2 * time.Millisecond)
	began := time.Now()
	check(producer.ProduceSync(context.Background(), kgo.StringRecord("record")).FirstErr())
	return time.Since(began)
}

// send does what rotation/Sender.java does, but exits at a failure.
func send(options []kgo.Opt) {
	producer := must(kgo.NewClient(options...))
	produce(producer)
	fmt.Println("connected")
	input := make(chan int, 1)
	go func() { input <- must(os.Stdin.Read(make([]byte, 1))) }()
	acked := 1
	for ; len(input) == 0; acked++ {
		produce(producer)
	}
	fmt.Println(acked, 0)
}

// acks prints their p99 in milliseconds.
func acks(options []kgo.Opt) {
	producer := must(kgo.NewClient(options...))
	produce(producer)
	var times []time.Duration
	for began := time.Now(); time.Since(began) < round; {
		times = append(times, produce(producer))
	}
	slices.Sort(times)
	fmt.Println(times[len(times)*99/100].Seconds() * 1000)
}

// logins starts 200 a second, and prints the rate at which they completed.
func logins(options []kgo.Opt) {
	const interval = 5 * time.Millisecond
	var all sync.WaitGroup
	began := time.Now()
	for number := range round / interval {
		time.Sleep(time.Until(began.Add(number * interval)))
		all.Go(func() {
			one := must(kgo.NewClient(options...))
			defer one.Close()
			check(one.Ping(context.Background()))
		})
	}
	all.Wait()
	fmt.Println(float64(round/interval) / time.Since(began).Seconds())
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
