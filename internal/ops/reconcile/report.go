package reconcile

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/spill"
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
	// The location of a related Kafka record: the original of a duplicate, or the later event that precedes an out-of-order record.
	OtherPartition *int32 `json:"other_partition,omitempty"`
	OtherOffset    *int64 `json:"other_offset,omitempty"`
	Repaired       bool   `json:"repaired,omitempty"`
}

// reportDefects writes the mismatches to Options.Report, if set, and publishes the missing outbox rows if Options.Repair is set.
func (w *run) reportDefects(ctx context.Context) (err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	found := w.comparison.total()
	if !w.readsAgain() || found.defects(true) == 0 {
		return nil
	}
	var to *repair
	if w.o.Repair && found.Missing > 0 && w.checkMaxRepair() == nil {
		if to, err = w.newRepair(ctx, fail); err != nil {
			return err
		}
		defer to.close()
	}
	defects, err := w.comparison.defectIndex()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, defects.Close()) }()
	if err = w.readDefective(ctx, defects, to); err == nil && to != nil {
		err = to.Flush(ctx)
	}
	return cmp.Or(context.Cause(ctx), err)
}

// readDefective scans the outbox tables again, in the same snapshot, and reports each row's mismatches with Kafka. It looks them up by
// tableoid and ctid, because a concurrent DELETE may change the order of the rows but not their ctid.
func (w *run) readDefective(ctx context.Context, defects *spill.Index, to *repair) error {
	report, done, total := w.progress(StageReport), int64(0), int64(0)
	for _, t := range w.rows {
		total += t.Rows
	}
	for i := range w.tables {
		q := w.query(i)
		q.Broken = func(*table.RowError) error { return nil } // an invalid row was never compared, so there is nothing to report
		if err := w.snapshot.Read(ctx, q, func(t *table.Row) error {
			done++
			report(done, total)
			tuple, err := parseCTID(t.CTID)
			if err != nil {
				return err
			}
			for b, err := range defects.Find(location(t.TableOID, tuple)) {
				if err != nil {
					return err
				}
				var f defect
				unpack(b, f.fields())
				if err := w.reportDefect(ctx, to, t, &f); err != nil {
					return err
				}
			}
			return nil
		}); err != nil {
			return err
		}
	}
	report(total, total)
	return nil
}

// checkMaxRepair fails if a repair would publish more rows than --max-repair allows.
func (w *run) checkMaxRepair() error {
	missing := w.comparison.total().Missing
	if !w.o.Repair || missing <= w.o.MaxRepair {
		return nil
	}
	return hint.Errorf("check them with --report first: if topics were copied or created again, or outbox.topic was changed, consumers may already have these events. "+
		"To publish them all, raise --max-repair",
		"%d rows are missing, which is more than --max-repair %d: nothing was published", missing, w.o.MaxRepair)
}

// reportDefect writes one mismatch of row t to the JSON report. If the row is missing from Kafka and a repair is running (to != nil), it
// also publishes the row.
func (w *run) reportDefect(ctx context.Context, to *repair, t *table.Row, f *defect) error {
	counts := &w.comparison.topics[f.topic].counts
	l := line{
		Database: w.o.Database.Name, Kind: f.kind.String(), ID: string(t.Event.ID), Table: where(w.tables[t.Event.Source]),
		Topic: w.comparison.topics[f.topic].name, Partition: f.partition,
	}
	if f.offset >= 0 {
		l.Offset = &f.offset
	}
	if f.otherOffset >= 0 {
		l.OtherPartition, l.OtherOffset = &f.otherPartition, &f.otherOffset
	}
	if f.kind == Missing && to != nil {
		if err := to.publish(ctx, w.tables[t.Event.Source], t); err != nil {
			return err
		}
		l.Repaired = true
		counts.Repaired++ // not acknowledged yet; if the final Flush fails, the whole result is discarded
	}
	if w.o.Report == nil {
		return nil
	}
	if err := json.NewEncoder(w.o.Report).Encode(&l); err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}
