// Kafkarate prints how many records a second a new group handles. It is built with each version of consume that is compared.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
)

func main() {
	brokers, topic := flag.String("brokers", "", "with commas between them"), flag.String("topic", "", "the topic to read")
	records, work := flag.Int64("records", 0, "how many to handle"), flag.Duration("work", 0, "how long each one takes")
	flag.Parse()
	ctx, stop := context.WithCancel(context.Background())
	var seen, began atomic.Int64
	consumer, err := consume.New(consume.Config{Group: rand.Text(), Topics: []string{*topic}}, func(context.Context, *kgo.Record) error {
		if *work > 0 {
			<-time.After(*work)
		}
		switch seen.Add(1) {
		case 1:
			began.Store(time.Now().UnixNano())
		case *records:
			fmt.Println(float64(*records) / time.Since(time.Unix(0, began.Load())).Seconds())
			stop()
		}
		return nil
	}, kgo.SeedBrokers(strings.Split(*brokers, ",")...))
	if err == nil {
		err = consumer.Run(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
}
