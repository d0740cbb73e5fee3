package checkpointtopic

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/sink/kafka/compacted"
)

const (
	// awaitInterval is how often Await looks for new records.
	awaitInterval = 2 * time.Second
	// usualMarkerDelay is how long Read waits for a marker before it asks the brokers whether the transaction was committed.
	usualMarkerDelay = 200 * time.Millisecond
	// longMarkerDelay is how long it waits if they do not say.
	longMarkerDelay = 2 * time.Second
)

// Read returns the slot's committed values from the checkpoint topic. Unlike Open, it does not fence the writer. A missing topic counts as empty.
// With an empty Config.Key, it returns the current checkpoint of each slot.
//
// Kafka answers a commit before it writes the marker, and the writer then confirms its LSN. So Read waits for such a marker of its slot.
// Otherwise a slot that was read earlier could seem to be ahead of its checkpoint.
func Read(ctx context.Context, cfg Config) (values map[string][]byte, err error) {
	reader, release := cfg.Sharing.Reader(ctx, cfg.Topic)
	defer release()
	view, err := cfg.read(ctx, reader)
	if err == nil && cfg.Key != "" {
		view, err = cfg.awaitCommits(ctx, reader, view)
	}
	if err != nil {
		return nil, err
	}
	return cfg.values(view), nil
}

// Await follows the checkpoint topic until done returns true for the slot's committed values. It looks for new records every two seconds.
// It fails if ctx ends or the topic cannot be read.
func Await(ctx context.Context, cfg Config, done func(values map[string][]byte) bool) error {
	reader, release := cfg.Sharing.Reader(ctx, cfg.Topic)
	defer release()
	var seen *compacted.Position // nil until the topic was read
	for {
		view, err := cfg.read(ctx, reader)
		switch {
		case err == nil:
			changed := seen == nil || *seen != view.Position
			if changed && done(cfg.values(view)) {
				return nil
			}
			seen = new(view.Position)
		case seen == nil, ctx.Err() != nil, compacted.IsRefusal(err):
			return err
		} // any other error is an outage, which a follower outlasts
		wait.Tick(ctx, awaitInterval) // all databases wake together, so they share their requests
	}
}

// read returns the slot's records at the present end of the topic.
func (cfg Config) read(ctx context.Context, reader *compacted.Reader) (compacted.View, error) {
	view, err := reader.Read(ctx, compacted.Query{Client: cfg.Client, Key: cfg.Key, Names: cfg.Sharing.Names})
	if err != nil {
		return view, fmt.Errorf("read checkpoints of topic %q: %w", cfg.Topic, err)
	}
	return view, nil
}

// readWhile replaces view with later ones as long as it lacks a marker, for at most openTimeout.
func (cfg Config) readWhile(ctx context.Context, reader *compacted.Reader, view compacted.View, lacksMarker func(compacted.View) bool) (_ compacted.View, err error) {
	ctx, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	for pause := 2 * time.Millisecond; lacksMarker(view); pause = min(2*pause, usualMarkerDelay) {
		wait.For(ctx, pause)
		if view, err = cfg.read(ctx, reader); err != nil {
			return view, fmt.Errorf("wait for the marker of a commit: %w", err)
		}
	}
	return view, nil
}

// awaitCommits returns a view with each transaction that is open in first, and that the brokers may have reported as committed.
func (cfg Config) awaitCommits(ctx context.Context, reader *compacted.Reader, first compacted.View) (compacted.View, error) {
	// A marker may be written between a view and the brokers' answer, so one more view follows that answer.
	expected := true
	return cfg.readWhile(ctx, reader, first, func(view compacted.View) bool {
		open := slices.DeleteFunc(slices.Clone(view.Open), func(r compacted.Uncommitted) bool { return r.Offset >= first.End })
		if len(open) == 0 || !expected {
			return false
		}
		transactions := slices.CompactFunc(open, func(a, b compacted.Uncommitted) bool { return a.Producer == b.Producer })
		expected = slices.ContainsFunc(transactions, func(r compacted.Uncommitted) bool { return cfg.expectsMarker(ctx, r) })
		return true
	})
}

// expectsMarker reports whether to wait for the marker of r. The transaction of a writer that has crashed stays open for a minute.
func (cfg Config) expectsMarker(ctx context.Context, r compacted.Uncommitted) bool {
	if time.Since(r.Seen) < usualMarkerDelay {
		return true
	}
	if state := cfg.transactionState(ctx, r.Producer); state != "" {
		return state == "PrepareCommit"
	}
	return time.Since(r.Seen) < longMarkerDelay
}

// transactionState returns the state of a producer's transaction, or "" if no broker tells it, as before Kafka 3.0.
func (cfg Config) transactionState(ctx context.Context, producer int64) (state string) {
	ctx, cancel := context.WithTimeout(ctx, longMarkerDelay)
	defer cancel()
	_ = cfg.with(ctx, func(ctx context.Context, client *kgo.Client) error { // only the coordinator has to answer
		listed, err := kadm.NewClient(client).ListTransactions(ctx, []int64{producer}, nil)
		for _, t := range listed {
			if t.ProducerID == producer {
				state = t.State
			}
		}
		return err
	})
	return state
}

// readThrough reads through the commit marker of own, the record with which a Store has opened, and returns the slot's values.
func (cfg Config) readThrough(ctx context.Context, own compacted.Record) (map[string][]byte, error) {
	reader, release := cfg.Sharing.Reader(ctx, cfg.Topic)
	defer release()
	isOwn := func(r compacted.Record) bool { return r.Offset == own.Offset && r.Producer == own.Producer }
	isLater := func(r compacted.Record) bool { return r.Key == own.Key && r.Offset > own.Offset }

	view, err := cfg.read(ctx, reader)
	if err == nil {
		view, err = cfg.readWhile(ctx, reader, view, func(view compacted.View) bool {
			open := slices.ContainsFunc(view.Open, func(r compacted.Uncommitted) bool { return isOwn(r.Record) })
			return open || view.End <= own.Offset
		})
	}
	switch {
	case err != nil:
		return nil, err
	case slices.ContainsFunc(view.Committed, isLater): // its checkpoint would not fit what the caller knows of the slot
		return nil, fmt.Errorf("read checkpoints of topic %q: %w", cfg.Topic, checkpoint.ErrFenced)
	case !slices.ContainsFunc(view.Committed, isOwn):
		return nil, fmt.Errorf("read checkpoints of topic %q: the record at offset %d is not there, or was aborted", cfg.Topic, own.Offset)
	}
	return cfg.values(view), nil
}

// values returns the slot's committed values by key.
func (cfg Config) values(view compacted.View) map[string][]byte {
	values := make(map[string][]byte, len(view.Committed))
	session := cfg.Key + sessionKey
	for _, r := range view.Committed {
		if r.Key != session {
			values[r.Key] = r.Value
		}
	}
	return values
}
