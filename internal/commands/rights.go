package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/state"
)

// maxChecked limits the topics for which a dry run asks the broker.
const maxChecked = 1000

// Writes collects what a dry run would have written.
type Writes struct {
	Notes bool // values beside the checkpoint
	// SystemID is set if it would write the checkpoint itself.
	SystemID string
	Prefix   string // of the topics of a replay

	topics map[string]bool
	more   bool
}

// To adds a topic.
func (w *Writes) To(topic string) {
	switch {
	case w.topics == nil:
		w.topics = map[string]bool{topic: true}
	case len(w.topics) < maxChecked:
		w.topics[topic] = true
	case !w.topics[topic]:
		w.more = true
	}
}

// Check fails if the store or the broker would refuse the writes. It changes nothing, and says what it cannot check.
func (w *Writes) Check(ctx context.Context, db database.DB, say func(string)) error {
	if err := broker.CheckPrefix(db.Broker, w.Prefix); err != nil {
		return err
	}
	_, storeInTables := db.Store.(state.Tables)
	writesCheckpoint := db.Store != nil && w.SystemID != ""
	writesNotesToTables := w.Notes && storeInTables
	if writesCheckpoint || writesNotesToTables {
		for _, f := range db.Store.Check(ctx, w.SystemID, finding.Broker{Answered: true}).List {
			if f.Status == finding.Failure {
				return cmp.Or(f.Err, errors.New(f.Sentence()))
			}
		}
	}
	b, ok := db.Broker.(broker.Authorizing)
	if !ok {
		say("not checked: the permission to publish to " + db.Broker.Traits().Name)
		return nil
	}
	if w.more {
		say(fmt.Sprintf("not checked: the permission to publish to more than the first %d topics", maxChecked))
	}
	topics := slices.Sorted(maps.Keys(w.topics))
	storeInKafka := db.Store != nil && db.State.Store == "" && db.Sink.IsKafka()
	writesState := writesCheckpoint || w.Notes
	if writesState && storeInKafka {
		topics = append(topics, db.Checkpoint.Topic)
	}
	unchecked, err := b.MayPublish(ctx, w.Prefix, topics)
	if err == nil && unchecked != "" {
		say("not checked: " + unchecked)
	}
	return err
}
