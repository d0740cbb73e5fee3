package wiring

import (
	"context"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/internal/source/poll"
	"github.com/walferry/walferry/internal/state"
	kafkastate "github.com/walferry/walferry/internal/state/kafka"
)

// ReadProgress is Options.ReadCheckpoints for what works with dead letters and decisions. Polling has no checkpoint, so it gets the zero one, which
// covers no event.
func ReadProgress(ctx context.Context, o Options) (*checkpoint.Checkpoint, state.Values, error) {
	c, values, err := o.ReadCheckpoints(ctx)
	if o.Database.Polls() {
		c = &checkpoint.Checkpoint{}
	}
	return c, values, err
}

// Polling returns the database of o, which must have source: poll. It connects to nothing.
func Polling(o Options) *poll.Database {
	db := &o.Database
	d := &poll.Database{Poll: db.Poll, Name: db.Name, ConnConfig: o.ConnConfig, Store: State(o), Key: o.CheckpointKey()}
	if letters := Letters(o); letters != nil && letters.Place() != (kafkastate.Letters{}).Place() { // that has no topic
		d.Letters = letters.Place()
	}
	for i, q := range Queries(o) {
		d.Tables = append(d.Tables, poll.Table{Query: q, Progress: db.Outbox[i].Progress})
	}
	return d
}
