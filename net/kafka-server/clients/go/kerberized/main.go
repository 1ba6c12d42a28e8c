// franz-go with a Kerberos login: `kerberized SERVERS KEYTAB PRINCIPAL`.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
)

func main() {
	user, realm, _ := strings.Cut(os.Args[3], "@")
	tickets := client.NewWithKeytab(user, realm, must(keytab.Load(os.Args[2])), must(config.Load(os.Getenv("KRB5_CONFIG"))))
	check(tickets.Login())
	send([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.SASL(kerberos.Auth{Client: tickets, Service: "kafka", PersistAfterAuth: true}.AsMechanism()),
		kgo.MetadataMinAge(500 * time.Millisecond), kgo.DefaultProduceTopic("load"), kgo.ProducerLinger(0),
	})
}

func produce(producer *kgo.Client) {
	time.Sleep(2 * time.Millisecond)
	check(producer.ProduceSync(context.Background(), kgo.StringRecord("record")).FirstErr())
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

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
