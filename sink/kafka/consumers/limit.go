package consumers

import (
	"context"
	"fmt"
	"math"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

// headerRoom is more than the headers that a consumer adds to a dead letter.
const headerRoom = 4 << 10

// roomFor returns the configurations to try for a topic that takes the records of these topics. One that is gone, or that may not be
// described, does not count.
func roomFor(ctx context.Context, client *kgo.Client, topics map[string]bool) []kafkaclient.TopicConfig {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var limit int64
	for topic := range topics {
		if config, err := kafkaclient.TopicConfigs(ctx, client, topic); err == nil {
			n, _ := strconv.ParseInt(config["max.message.bytes"], 10, 32)
			limit = max(limit, n)
		}
	}
	if limit == 0 {
		return nil
	}
	of := func(n int64) kafkaclient.TopicConfig {
		return kafkaclient.TopicConfig{fmt.Sprint("max.message.bytes=", min(n, math.MaxInt32))}
	}
	return []kafkaclient.TopicConfig{of(limit + headerRoom), of(limit), nil}
}
