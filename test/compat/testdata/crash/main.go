// With the arguments BROKER PREFIX [ID], prints the records that it handles, and ends when it has no more. The record with that ID is never
// finished: once a commit has passed over it, the program ends as in a crash.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/consume"
)

func main() {
	ctx, stop := context.WithTimeout(context.Background(), 2*time.Minute)
	defer stop()
	seeds, cfg := kgo.SeedBrokers(os.Args[1]), consume.Config{Group: os.Args[2] + "billing", Topics: []string{os.Args[2] + "events"}}
	crashes := len(os.Args) > 3
	c, err := consume.New(cfg, func(ctx context.Context, r *kgo.Record) error {
		if crashes && strings.Contains(string(r.Value), os.Args[3]) {
			<-ctx.Done()
			return ctx.Err()
		}
		fmt.Printf("%s\n", r.Value)
		return nil
	}, seeds, kgo.InstanceID("one"))
	if err != nil {
		log.Fatal(err)
	}
	client, err := kgo.NewClient(seeds)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for range time.Tick(100 * time.Millisecond) {
			if crashes && hasProgress(ctx, client, cfg) {
				os.Exit(0)
			}
			if all := c.Status(); len(all) == 1 && all[0].Lag == 0 && all[0].Highest >= 0 {
				stop()
			}
		}
	}()
	if err := c.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// hasProgress reports whether the commit names finished records after its offset.
func hasProgress(ctx context.Context, client *kgo.Client, cfg consume.Config) bool {
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group = cfg.Group
	response, err := request.RequestWith(ctx, client)
	if err != nil || len(response.Topics) == 0 {
		return false
	}
	metadata := response.Topics[0].Partitions[0].Metadata
	return metadata != nil && strings.HasPrefix(*metadata, "walferry1:")
}
