// franz-go and sarama as programs: `secured LIBRARY produce|consume SERVERS FOLDER MECHANISM`. See
// security/python_clients.py.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type settings struct {
	isProducer bool
	servers    []string
	// The user, the topic and the consumer group.
	name      string
	password  string
	mechanism string
	tls       *tls.Config
}

func main() {
	folder := os.Args[4]
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(filepath.Join(folder, "ca.pem"))))
	map[string]func(settings){"franz-go": runFranzGo, "sarama": runSarama}[os.Args[1]](settings{
		isProducer: os.Args[2] == "produce",
		servers:    strings.Split(os.Args[3], ","),
		name:       filepath.Base(folder),
		password:   strings.TrimSpace(string(must(os.ReadFile(filepath.Join(folder, "password"))))),
		mechanism:  os.Args[5],
		tls:        &tls.Config{RootCAs: roots},
	})
}

func (s settings) scram() sasl.Mechanism {
	auth := scram.Auth{User: s.name, Pass: s.password}
	return map[string]sasl.Mechanism{
		"SCRAM-SHA-256": auth.AsSha256Mechanism(),
		"SCRAM-SHA-512": auth.AsSha512Mechanism(),
	}[s.mechanism]
}

func runFranzGo(s settings) {
	ctx := context.Background()
	options := []kgo.Opt{
		kgo.SeedBrokers(s.servers...), kgo.DialTLSConfig(s.tls), kgo.SASL(s.scram()),
		kgo.MetadataMinAge(500 * time.Millisecond), kgo.DefaultProduceTopic(s.name),
	}
	if s.isProducer {
		client := must(kgo.NewClient(options...))
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			client.Produce(ctx, kgo.StringRecord(lines.Text()), func(_ *kgo.Record, err error) { check(err) })
		}
		check(client.Flush(ctx))
		return
	}
	group := []kgo.Opt{kgo.ConsumerGroup(s.name), kgo.ConsumeTopics(s.name), kgo.AutoCommitInterval(200 * time.Millisecond)}
	client := must(kgo.NewClient(append(options, group...)...))
	for {
		client.PollFetches(ctx).EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
	}
}

func runSarama(s settings) {
	config := sarama.NewConfig()
	config.Net.TLS.Enable, config.Net.TLS.Config = true, s.tls
	config.Net.SASL.Enable, config.Net.SASL.Mechanism = true, sarama.SASLMechanism(s.mechanism)
	config.Net.SASL.User, config.Net.SASL.Password = s.name, s.password
	config.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramClient{mechanism: s.scram()} }
	if s.mechanism == sarama.SASLTypePlaintext {
		// The default before sarama 1.41: tokens follow the handshake without a Kafka header.
		config.Net.SASL.Version, config.ApiVersionsRequest = sarama.SASLHandshakeV0, false
	}
	config.Producer.RequiredAcks, config.Producer.Return.Successes = sarama.WaitForAll, true
	config.Producer.Retry.Max = 300
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	if s.isProducer {
		producer := must(sarama.NewSyncProducer(s.servers, config))
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: s.name, Value: sarama.StringEncoder(lines.Text())})
			check(err)
		}
		return
	}
	group := must(sarama.NewConsumerGroup(s.servers, s.name, config))
	for {
		if err := group.Consume(context.Background(), []string{s.name}, printer{}); err != nil {
			fmt.Fprintln(os.Stderr, "sarama rejoins after:", err)
			time.Sleep(time.Second)
		}
	}
}

// scramClient adapts the SCRAM of franz-go, because sarama has none of its own.
type scramClient struct {
	mechanism sasl.Mechanism
	session   sasl.Session
	isDone    bool
}

func (*scramClient) Begin(_, _, _ string) error { return nil }

func (client *scramClient) Step(challenge string) (string, error) {
	var response []byte
	var err error
	if client.session == nil {
		client.session, response, err = client.mechanism.Authenticate(context.Background(), "")
	} else {
		client.isDone, response, err = client.session.Challenge([]byte(challenge))
	}
	return string(response), err
}

func (client *scramClient) Done() bool { return client.isDone }

type printer struct{}

func (printer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (printer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (printer) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Println(string(message.Value))
		session.MarkMessage(message, "")
	}
	return nil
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
