package recovery

import (
	"bytes"
	"context"
	"errors"

	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/route"
)

// coveredRow is the newest outbox row that, according to the checkpoint, has already been published.
type coveredRow struct {
	xid              uint64 // the ID of the transaction that wrote the row; 0 if no row was found
	table, id, topic string
	recorded         bool   // it is recorded as delivered
	key, header      []byte // as its record has key and id
}

// errFound is returned by a callback to stop reading a topic or table at the first match.
var errFound = errors.New("found")

// checkCovered warns if the newest row that the checkpoint claims is published is missing from its topic. The checkpoint may then come
// from a clone of this server, or predate a restore from backup. In both cases this server has reused transaction IDs, so recovery skips
// rows that were never published. Without a slot, nothing else reveals this.
func (s *search) checkCovered(ctx context.Context) error {
	if s.bound.since == 0 || s.reader == nil || s.Database.SkipReplicated { // with skip_replicated, rows that have a replication origin are never published
		return nil
	}
	w, err := s.newestCovered(ctx)
	if err != nil || w.xid == 0 {
		return err
	}
	t, err := s.topic(ctx, w.topic)
	if err != nil {
		return err
	}
	err = s.readTopics(ctx, []string{t.name}, s.byCommit(earliestRecord(w.xid, s.entries)), func(_ delivery.Digest, k *broker.Stored) error {
		if replay, _ := k.Header(event.HeaderReplay); bytes.HasSuffix(replay, []byte(ops.Selective)) {
			return nil
		}
		if k.Topic == w.topic && bytes.Equal(k.Key, w.key) && bytes.Equal(k.ID(), w.header) { // its value may be that of an earlier configuration
			return errFound
		}
		return nil
	})
	if errors.Is(err, errFound) {
		return nil
	}
	if err == nil {
		s.doubted = w.recorded && (!t.Compacted || t.Assumed)
		s.notef("warning: the checkpoint says that row %.100q of %s was published, but topic %s does not have it. If it has not expired there, older rows may be missing too: "+
			"a copy of this server wrote the checkpoint, or this server was restored from a backup. `walferry repair` publishes such rows",
			w.id, w.table, w.topic)
	}
	return err
}

// newestCovered finds the newest outbox row that the checkpoint claims is published. It ignores dead-lettered rows.
func (s *search) newestCovered(ctx context.Context) (w coveredRow, err error) {
	newest, of := uint64(0), table.Query{}
	for _, q := range s.queries() {
		xid, err := s.snapshot.Newest(ctx, q)
		if err != nil {
			return w, err
		}
		if xid > newest {
			newest, of = xid, table.Query{Table: q.Table, Source: q.Source, Large: q.Large, Of: &table.Transaction{XID: uint32(xid)}}
		}
	}
	if newest == 0 {
		return w, nil
	}
	err = ops.ReadMessages(ctx, s.snapshot, s.router, s.Ignoring(), []table.Query{of}, func(row *table.Row, m *route.Message, _ *table.RowError) error {
		known, err := s.book.Row(row)
		if err != nil || m == nil || known.Withheld() {
			return err
		}
		w = coveredRow{newest, row.Table(), string(row.Event.ID), m.Topic, known == delivery.Delivered, m.Key, m.ID()}
		return errFound
	})
	if errors.Is(err, errFound) {
		err = nil
	}
	return w, err
}
