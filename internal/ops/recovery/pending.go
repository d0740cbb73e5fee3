package recovery

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/replication"
)

// A slot that is kept sends some of the missing rows itself. If the recovery published them too, they would come twice, and before
// older events that only the slot has.

// leaveToSlot returns the places of the missing rows that the kept slot will send, and which no other missing row must follow.
func (r *recovery) leaveToSlot(ctx context.Context, missing *spill.Table) (left *spill.Table, err error) {
	left = spill.NewTable(placeBytes, placeBytes)
	if r.kept == nil || r.report.Missing == 0 {
		return left, nil
	}
	p := &pending{recovery: r, rows: spill.NewTable(2*identityBytes+4, identityBytes)}
	defer p.rows.Close()
	if err := p.read(ctx); err != nil {
		r.tell("warning: the rows that the slot still has are duplicated, and may pass its other events, because no copy of it can be read: %v", err)
		r.twice = r.report.Missing
		return left, ctx.Err()
	}
	n, inTables := int64(0), int64(0)
	err = r.snapshot.ReadAll(ctx, r.queries(), func(row *table.Row, _ *table.RowError) error {
		found, findErr := missing.First(placeOf(row))
		known, bookErr := r.book.Row(row)
		sameID, same, err := p.has(row)
		if same {
			inTables++
		}
		switch err = cmp.Or(findErr, bookErr, err); {
		case err != nil, known.Withheld(), found == nil && !same:
		case found != nil && same:
			n, r.waiting = n+1, min(cmp.Or(r.waiting, row.XID), row.XID)
			return left.Add(placeOf(row))
		case sameID || r.unpublished: // it may be later than the rows so far. Any other is from before the slot's position
			r.twice += n
			left.Close()
			left, n, r.waiting = spill.NewTable(placeBytes, placeBytes), 0, 0
		}
		return err
	})
	if err == nil && r.unpublished && n < r.report.Missing && inTables < p.events && !r.drained && !r.DryRun {
		return left, errDrainFirst
	}
	if r.report.Missing -= n; err == nil && n > 0 {
		r.tell("%d of these are left to the slot, which still has them", n)
	}
	return left, err
}

// pending has the rows that a kept slot will send. It implements wal.Handler.
type pending struct {
	*recovery
	rows   *spill.Table // the digests of id and of content, and the transaction
	events int64        // rows and logical messages
}

// read reads a temporary copy of the slot, up to the snapshot.
func (p *pending) read(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	o := p.DB
	conn, err := o.ConnectSQL(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }() // it has no open transaction
	// A commit makes Postgres flush the WAL up to the snapshot. Only then can it be read.
	if _, err := conn.Exec(ctx, `/* walferry:flush */ select pg_current_xact_id()`); err != nil {
		return err
	}
	slot, err := wal.New(o, o.Database.Slot).Copy(ctx, conn, "walferry_recover_"+strings.ToLower(rand.Text()), o.Decoding(false))
	if err != nil {
		return err
	}
	defer slot.Stream.Close(ctx)
	slot.Seek(slot.Stream.Start, fail)
	end, err := slot.Start(ctx, fail)
	if err != nil {
		return err
	}
	defer end()
	return slot.Run(ctx, ctx, p)
}

func (p *pending) Reached(next replication.Transaction) error {
	if replication.Reached(next.Commit, p.snapshot.LSN) {
		return wal.ErrEnd
	}
	return nil
}

func (p *pending) Event(_ context.Context, _ *replication.Message, ev *decode.Event, _ error) error {
	if p.kept.From.Covers(ev.Position.CommitLSN, ev.Position.Index) {
		return nil
	}
	if p.events++; ev.Layout.Table == "" {
		return nil
	}
	id, content := delivery.OfRow(ev, int(p.Kafka.MaxRecord))
	return p.rows.Add(id[:], content[:], binary.BigEndian.AppendUint32(nil, ev.XID))
}

func (*pending) Committed(event.LSN) error { return nil }

func (*pending) Ignored() {}

// has reports whether the slot has a row with the table and id of this one, and whether it has this very row.
func (p *pending) has(row *table.Row) (sameID, same bool, _ error) {
	id, content := delivery.OfRow(&row.Event, int(p.Kafka.MaxRecord))
	for entry, err := range p.rows.Find(id[:]) {
		if err != nil {
			return false, false, err
		}
		// A savepoint has a later ID than its transaction. A row with an earlier one is another write.
		xid := binary.BigEndian.Uint32(entry[2*identityBytes:])
		if sameID = true; bytes.HasPrefix(entry[identityBytes:], content[:]) && int32(uint32(row.XID)-xid) >= 0 {
			return true, true, nil
		}
	}
	return sameID, false, nil
}
