// Package dlq lists the dead letters of bridges and of consumers, and replays those of consumers.
package dlq

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink/kafka/consumers"
	"github.com/walferry/walferry/sink/kafka/kafkastate"
)

// Letter describes a dead letter, without its key and payload.
type Letter struct {
	Time   time.Time `json:"time"`   // when it became a dead letter
	By     string    `json:"by"`     // the consumer group, or the bridge's database
	Origin string    `json:"origin"` // where the consumer read it, or the table or prefix with the position in the WAL
	ID     string    `json:"id"`     // the event's ID, empty if it has none
	Reason string    `json:"reason"`
}

// ErrNoConsumers reports a sink on which the package consume does not run.
var ErrNoConsumers = errors.New("this reads the dead letters of the Go package consume, which needs Kafka, JetStream or RabbitMQ")

// Replay sends a consumer group's dead letters from place back to that group. See broker.Consumed.
func Replay(ctx context.Context, db database.DB, place, group string, expired func(origin string)) (broker.Replayed, error) {
	b, ok := db.Broker.(broker.Consumed)
	if !ok {
		return broker.Replayed{}, ErrNoConsumers
	}
	return b.ReplayLetters(ctx, place, group, expired)
}

// List visits the dead letters of consumers in a place, or the open ones of the bridge if place is empty. A Kafka topic may have both kinds, and
// List then visits both. A missing place is an error, except for kafka.dead_letter_topic: the bridge creates that for its first dead letter.
//
// deleted is as in broker.Consumed. It is 0 for the bridge's own topic, from which `walferry dlq purge` deletes.
func List(ctx context.Context, db database.DB, place string, visit func(Letter) error) (deleted int64, _ error) {
	letters := db.Letters
	shared, inTopic := letters.(kafkastate.Letters)
	if place = cmp.Or(place, shared.Topic); place != "" {
		err := ErrNoConsumers
		if b, ok := db.Broker.(broker.Consumed); ok {
			deleted, err = b.ListLetters(ctx, place, func(l broker.Letter) error { return visit(Letter(l)) })
		}
		if !inTopic || err != nil && (place != shared.Topic || !errors.Is(err, consumers.ErrNoTopic)) {
			return deleted, err
		}
		if place == shared.Topic {
			deleted = 0
		}
		shared.Topic, shared.Database = place, ""
		letters = shared
	}
	return deleted, ListOpen(ctx, letters, visit)
}

// ListOpen visits the open dead letters of a bridge.
func ListOpen(ctx context.Context, letters state.Letters, visit func(Letter) error) error {
	return letters.Scan(ctx, func(l *state.Letter) error {
		if l.Outcome != state.Open || l.Reason == "" {
			return nil
		}
		return visit(Letter{l.Time, l.Database, l.Where + " " + l.Position.String(), l.ID, l.Reason})
	})
}
