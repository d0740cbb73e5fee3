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
	"github.com/walferry/walferry/sink/kafka/kafkastate"
)

// Letter describes a dead letter, without its key and payload.
type Letter struct {
	Time   time.Time `json:"time"`   // when it became a dead letter
	By     string    `json:"by"`     // the consumer group, or the bridge's database
	Origin string    `json:"origin"` // where the consumer read it, or the table or prefix with the position in the WAL
	ID     string    `json:"id"`     // the event's ID, empty if it has none
	Reason string    `json:"reason"`

	Omitted bool `json:"value_omitted,omitempty"` // the consumer's dead letter had no room for the value, so a replay needs the original record
}

// ErrNoConsumers reports a sink on which the package consume does not run.
var ErrNoConsumers = errors.New("this reads the dead letters of the Go package consume, which needs Kafka, JetStream or RabbitMQ")

// Replay sends a consumer group's dead letters from place back to that group. See broker.Consumed.
func Replay(ctx context.Context, db database.DB, place, group string, expired func(Letter)) (broker.Replayed, error) {
	b, ok := db.Broker.(broker.Consumed)
	if !ok {
		return broker.Replayed{}, ErrNoConsumers
	}
	return b.ReplayLetters(ctx, place, group, func(l broker.Letter) { expired(Letter(l)) })
}

// List visits the dead letters of consumers in a place, or the open ones of the bridge if place is empty. A Kafka topic may have both kinds, and
// List then visits both. A missing place is an error, except for kafka.dead_letter_topic: the bridge creates that for its first dead letter.
//
// deleted is as in broker.Consumed. It is 0 for the bridge's own topic, from which `walferry dlq purge` deletes.
func List(ctx context.Context, db database.DB, place string, visit func(Letter) error) (deleted int64, _ error) {
	shared, inTopic := db.Letters.(kafkastate.Letters)
	place = cmp.Or(place, shared.Topic)
	if place == "" {
		return 0, ListOpen(ctx, db.Letters, visit)
	}
	isOwnTopic := place == shared.Topic
	shared.Topic = place
	shared.Database = ""
	if isOwnTopic {
		hasBothKinds, err := shared.HasConsumerLetters(ctx)
		if err == nil && hasBothKinds {
			_, err = listOfConsumers(ctx, db, place, visit)
		}
		if err != nil {
			return 0, err
		}
		return 0, ListOpen(ctx, shared, visit)
	}
	deleted, err := listOfConsumers(ctx, db, place, visit)
	if err != nil || !inTopic {
		return deleted, err
	}
	return deleted, ListOpen(ctx, shared, visit)
}

func listOfConsumers(ctx context.Context, db database.DB, place string, visit func(Letter) error) (deleted int64, _ error) {
	b, ok := db.Broker.(broker.Consumed)
	if !ok {
		return 0, ErrNoConsumers
	}
	return b.ListLetters(ctx, place, func(l broker.Letter) error { return visit(Letter(l)) })
}

// ListOpen visits the open dead letters of a bridge.
func ListOpen(ctx context.Context, letters state.Letters, visit func(Letter) error) error {
	return state.Select(ctx, letters, state.OpenLetters, func(l *state.Letter) error {
		if l.Reason == "" {
			return nil
		}
		return visit(Letter{Time: l.Time, By: l.Database, Origin: l.Where + " " + l.Position.String(), ID: l.ID, Reason: l.Reason})
	})
}
