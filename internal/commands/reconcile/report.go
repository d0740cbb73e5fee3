package reconcile

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
)

// line is one JSON line of the --report output, describing a mismatch. It omits the event's payload and key.
type line struct {
	Database  string `json:"database"`
	Kind      string `json:"kind"`
	ID        string `json:"id"`
	Table     string `json:"table"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"` // for a missing record, the partition that its key maps to, or -1 if it has no key
	Offset    *int64 `json:"offset,omitempty"`
	// The location of a related record: the original of a duplicate, or the later event that precedes an out-of-order
	// record.
	OtherPartition *int32 `json:"other_partition,omitempty"`
	OtherOffset    *int64 `json:"other_offset,omitempty"`
	Repaired       bool   `json:"repaired,omitempty"`

	Differs []string `json:"differs,omitempty"` // the parts of a record that differ from its row
}

// reportDefects writes the mismatches to Options.Report, if set, and publishes the missing outbox rows if repairs is
// true.
func (w *run) reportDefects(ctx context.Context, repairs bool) (err error) {
	found := w.comparison.total()
	mismatches := found.defects(true) + found.Updated // the report also lists the mismatches that are allowed
	reports := w.o.Report != nil && mismatches > 0
	publishes := repairs && found.Missing+w.account.divertible > 0
	if !reports && !publishes {
		return nil
	}
	defects, err := w.comparison.defectIndex()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, defects.Close()) }()
	read := func(ctx context.Context, to *publish.Command) error { return w.readDefective(ctx, defects, to) }
	if publishes {
		return w.send(ctx, read)
	}
	return read(ctx, nil)
}

// readDefective reads the rows with mismatches again, in the same snapshot and in order, and reports the mismatches.
// It looks them up by tableoid and ctid, because a concurrent DELETE may change the order of the rows but not their
// ctid.
func (w *run) readDefective(ctx context.Context, defects *spill.Index, to *publish.Command) error {
	var done int64
	places := &w.comparison.toRepair
	if w.o.Report != nil {
		places = &w.comparison.toReport
	}
	report := w.progress(StageReport)
	return commands.ReadMessages(ctx, w.frame.Snapshot, w.router, w.o.DB.Ignoring(), places.Narrow(w.queries), func(t *table.Row, m *route.Message, broken *table.RowError) error {
		done++
		report(done, 0)
		if broken != nil {
			return w.divert(ctx, to, t, broken)
		}
		if m == nil { // it is ignored
			return nil
		}
		for b, err := range defects.Find(location(t.TableOID, t.Tuple)) {
			if err != nil {
				return err
			}
			var f defect
			f.code(decoder(b))
			if err := w.reportDefect(ctx, to, t, m.Topic, &f); err != nil {
				return err
			}
		}
		return nil
	})
}

// reportDefect writes one mismatch of row t to the JSON report. If the row is missing from the broker and a repair is
// running (to != nil), it also publishes the row.
func (w *run) reportDefect(ctx context.Context, to *publish.Command, t *table.Row, topic string, f *defect) (err error) {
	counts := &w.comparison.topics[f.topic].counts
	l := line{
		Database:  w.o.DB.Database.Name,
		Kind:      f.kind.String(),
		ID:        string(t.Event.ID),
		Table:     t.Table(),
		Topic:     topic,
		Partition: f.partition,
		Differs:   w.comparison.partNames(f.parts),
	}
	if f.offset >= 0 {
		l.Offset = &f.offset
	}
	if f.otherOffset >= 0 {
		l.OtherPartition = &f.otherPartition
		l.OtherOffset = &f.otherOffset
	}
	if f.kind == Missing && to != nil {
		w.comparison.findings.Publish(t)
		if l.Repaired, err = repair(ctx, to, t, counts); err != nil {
			return err
		}
	}
	if w.o.Report == nil {
		return nil
	}
	if err := json.NewEncoder(w.o.Report).Encode(&l); err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}
