package compat

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// records returns the committed records of one of the world's topics. It waits for the transactions that are open.
func (w *world) records(topic string) (all []*kgo.Record) {
	w.Helper()
	topic = w.prefix + topic
	ctx, cancel := context.WithTimeout(w.Context(), patience)
	defer cancel()
	client := must(kgo.NewClient(kgo.SeedBrokers(must(kafkaAddr())(w.T)), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(100*time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords()))(w.T)
	defer client.Close()
	ends := must(kadm.NewClient(client).ListEndOffsets(ctx, topic))(w.T)
	if errors.Is(ends.Error(), kerr.UnknownTopicOrPartition) {
		return nil
	}
	check(w.T, ends.Error())
	for next := int64(0); next < ends[topic][0].Offset; {
		fetches := client.PollFetches(ctx)
		check(w.T, fetches.Err())
		for _, r := range fetches.Records() {
			if next = r.Offset + 1; !r.Attrs.IsControl() {
				all = append(all, r)
			}
		}
	}
	return all
}
