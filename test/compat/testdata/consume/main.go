// With the arguments BROKER PREFIX ID, consumes and prints events up to the one with this id. The others become dead letters.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
)

func main() {
	ctx, stop := context.WithTimeout(context.Background(), 2*time.Minute)
	defer stop()
	prefix := os.Args[2]
	cfg := consume.Config{Group: prefix + "billing", Topics: []string{prefix + "events"}, DeadLetters: prefix + "billing.dead", Attempts: 1}
	c, err := consume.New(cfg, func(_ context.Context, r *kgo.Record) error {
		fmt.Printf("%s %s\n", r.Key, r.Value)
		if !strings.Contains(string(r.Value), os.Args[3]) {
			return errors.New("no such customer")
		}
		stop()
		return nil
	}, kgo.SeedBrokers(os.Args[1]))
	if err == nil {
		err = c.Run(ctx)
	}
	if err != nil {
		log.Fatal(err)
	}
}
