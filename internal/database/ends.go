package database

import (
	"context"
	"maps"
	"slices"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
)

// EventEnds is broker.Reader.Ends without walferry's own topics. If there are no patterns, those of the database's events are used.
func EventEnds(ctx context.Context, o Settings, r broker.Reader, patterns []string) (broker.Offsets, error) {
	if len(patterns) == 0 {
		o.Database.Messages = slices.DeleteFunc(slices.Clone(o.Database.Messages), func(m config.Messages) bool { return m.Prefix == "" })
		patterns = o.TopicPatterns()
	}
	ends, err := r.Ends(ctx, patterns)
	own := o.routeConfig(nil).Reserved
	maps.DeleteFunc(ends, func(p broker.Partition, _ int64) bool { return slices.Contains(own, p.Topic) })
	return ends, err
}
