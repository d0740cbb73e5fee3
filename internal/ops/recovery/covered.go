package recovery

import (
	"bytes"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/deadletter"
	"github.com/walferry/walferry/internal/kafka"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/route"
)

// coveredRow is the newest outbox row that, according to the checkpoint, has already been published.
type coveredRow struct {
	xid              uint64 // the ID of the transaction that wrote the row; 0 if no row was found
	table, id, topic string
	identity         []byte
}

// errFound is returned by a callback to stop reading a topic or table at the first match.
var errFound = errors.New("found")

// checkCovered warns if the newest row that the checkpoint claims is published is missing from its topic. The checkpoint may then come
// from a clone of this server, or predate a restore from backup. In both cases this server has reused transaction IDs, so recovery skips
// rows that were never published. Without a slot, nothing else reveals this.
func (r *recovery) checkCovered(ctx context.Context, reader *kafka.Reader, dead deadletter.Set) error {
	if r.bound.since == 0 || r.Database.SkipReplicated { // with skip_replicated, rows that have a replication origin are never published
		return nil
	}
	w, err := r.newestCovered(ctx, dead)
	if err != nil || w.xid == 0 {
		return err
	}
	err = r.read(ctx, reader, []string{w.topic}, earliestRecord(w.xid, r.entries), func(rec *kgo.Record) error {
		if id, ok := kafka.Header(rec, event.HeaderID); ok && bytes.Equal(identity(rec.Topic, rec.Key, id), w.identity) {
			return errFound
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return nil
	}
	if err == nil {
		r.tell("warning: the checkpoint says that row %.100q of %s was published, but topic %s does not have it. If it has not expired there, older rows may be missing too: "+
			"a copy of this server wrote the checkpoint, or this server was restored from a backup. `walferry reconcile --repair` publishes such rows",
			w.id, w.table, w.topic)
	}
	return err
}

// newestCovered finds the newest outbox row that the checkpoint claims is published. It ignores dead-lettered rows.
func (r *recovery) newestCovered(ctx context.Context, dead deadletter.Set) (w coveredRow, err error) {
	newest, of := uint64(0), 0
	for i := range r.tables {
		xid, err := r.snapshot.Newest(ctx, r.query(i))
		if err != nil {
			return w, err
		}
		if xid > newest {
			newest, of = xid, i
		}
	}
	if newest == 0 {
		return w, nil
	}
	t := r.tables[of]
	q := table.Query{Table: t, Source: of, Of: &table.Transaction{XID: uint32(newest)}, Broken: func(*table.RowError) error { return nil }}
	err = ops.ReadMessages(ctx, r.snapshot, route.New(r.RouteConfig()), q, func(row *table.Row, m *route.Message) error {
		if dead.Has(t, row.Event.ID) {
			return nil // the row was dead-lettered, so it is not in its event topic
		}
		w = coveredRow{newest, t.Schema + "." + t.Name, string(row.Event.ID), m.Topic, identity(m.Topic, m.Key, m.ID())}
		return errFound
	})
	if errors.Is(err, errFound) {
		err = nil
	}
	return w, err
}
