// Package dlq lists the dead letters of bridges and of consumers, and replays those of consumers.
package dlq

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/broker/kafka/consumers"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
	kafkastate "github.com/walferry/walferry/internal/state/kafka"
)

// Letter describes a dead letter, without its key and payload.
type Letter struct {
	Time   time.Time `json:"time"`   // when it became a dead letter
	By     string    `json:"by"`     // the consumer group, or the bridge's database
	Origin string    `json:"origin"` // topic/partition@offset, or the table or prefix with the position in the WAL
	ID     string    `json:"id"`     // the event's ID, empty if it has none
	Reason string    `json:"reason"`
}

// List visits the open dead letters of the bridge, and those of consumers, in a topic. A missing topic is an error, except for
// kafka.dead_letter_topic: the bridge creates that for its first dead letter. If the bridge keeps its dead letters elsewhere, List visits only those.
func List(ctx context.Context, o database.DB, topic string, visit func(Letter) error) error {
	letters := o.Letters
	if shared, ok := letters.(kafkastate.Letters); ok {
		c, err := cluster(o)
		if err == nil {
			err = c.List(ctx, topic, func(l consumers.Letter) error { return visit(Letter(l)) })
		}
		if err != nil && (topic != shared.Topic || !errors.Is(err, consumers.ErrNoTopic)) {
			return err
		}
		shared.Topic, shared.Database = topic, ""
		letters = shared
	}
	return letters.Scan(ctx, func(l *state.Letter) error {
		if l.Outcome != state.Open || l.Reason == "" {
			return nil
		}
		return visit(Letter{l.Time, l.Database, l.Where + " " + l.Position.String(), l.ID, l.Reason})
	})
}
