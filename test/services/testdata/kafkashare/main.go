// Kafkashare prints how many of 500 quick events are handled within two seconds,
// beside a topic whose records take a second each.
// It is built with each version of consume that is compared.
package main

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"log"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
)

const (
	events   = 500
	interval = 20 * time.Millisecond
	limit    = 2 * time.Second
)

func main() {
	brokers := flag.String("brokers", "", "with commas between them")
	slow := flag.String("slow", "", "a topic with a backlog")
	quick := flag.String("quick", "", "an empty topic")
	flag.Parse()
	seeds := kgo.SeedBrokers(strings.Split(*brokers, ",")...)

	var inTime atomic.Int64
	busy := make(chan struct{})
	reportBusy := sync.OnceFunc(func() { close(busy) })
	cfg := consume.Config{Group: rand.Text(), Topics: []string{*slow, *quick}, Concurrency: 16}
	consumer, err := consume.New(cfg, func(_ context.Context, r *kgo.Record) error {
		if r.Topic == *slow {
			reportBusy()
			<-time.After(time.Second)
		} else if time.Since(r.Timestamp) <= limit {
			inTime.Add(1)
		}
		return nil
	}, seeds)
	check(err)
	go func() { check(consumer.Run(context.Background())) }()

	producer, err := kgo.NewClient(seeds, kgo.DefaultProduceTopic(*quick), kgo.ProducerLinger(0))
	check(err)
	<-busy
	tick := time.Tick(interval)
	for i := range events {
		<-tick
		check(producer.ProduceSync(context.Background(), &kgo.Record{Key: []byte(strconv.Itoa(i))}).FirstErr())
	}
	<-time.After(limit)
	fmt.Println(inTime.Load())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
