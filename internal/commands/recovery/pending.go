package recovery

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// A slot that is kept sends some of the missing rows itself. If the recovery published them too, they would come twice,
// and before older events that only the slot has.

// slotShare counts the missing rows that a kept slot will send. It is zero if no slot is kept.
type slotShare struct {
	// rows is the number of missing rows that are left to the slot, and lowestXID is their lowest transaction ID, or 0
	// if there are none. The recovery must not record these rows as delivered.
	rows      int64
	lowestXID uint64

	// twice is the number of missing rows that the recovery publishes although the slot may send them too.
	twice int64
}

// pending has the rows that a kept slot will send. It implements wal.Handler.
type pending struct {
	// published covers the events that the bridge will skip when it resumes.
	published replication.Progress

	// until is the LSN of the candidates' snapshot. Later transactions are not read.
	until event.LSN

	// maxRecord is the size limit that delivery.OfRow needs, in bytes.
	maxRecord int

	// rows has an entry for each row: the digest of its id, the digest of its content, and its transaction ID.
	rows *spill.Table

	// events counts the rows and the logical messages.
	events int64
}

// read reads a temporary copy of the slot, up to the snapshot.
func (p *pending) read(ctx context.Context, db database.DB) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	conn, err := db.PG.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }() // it has no open transaction
	// A commit makes Postgres flush the WAL up to the snapshot. Only then can it be read.
	if _, err := conn.Exec(ctx, `/* walferry:flush */ select pg_current_xact_id()`); err != nil {
		return err
	}
	name := "walferry_recover_" + strings.ToLower(rand.Text())
	slot, err := wal.New(db, db.Database.Slot).Copy(ctx, conn, name, db.Decoding(false))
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
	return slot.Loop.Run(ctx, ctx, p) // it publishes nothing, so it need not wait for a COMMIT
}

func (p *pending) Reached(next replication.Transaction) error {
	if replication.Reached(next.Commit, p.until) {
		return wal.ErrEnd
	}
	return nil
}

func (p *pending) Event(_ context.Context, _ *replication.Message, ev *decode.Event, _ error) error {
	if p.published.Covers(ev.Position.CommitLSN, ev.Position.Index) {
		return nil
	}
	p.events++
	if ev.Layout.Table == "" { // a logical message
		return nil
	}
	id, content := delivery.OfRow(ev, p.maxRecord)
	return p.rows.Add(id[:], content[:], binary.BigEndian.AppendUint32(nil, ev.XID))
}

func (*pending) Committed(event.LSN) error { return nil }

func (*pending) Ignored() {}

// has reports whether the slot has a row with the table and id of this one, and whether it has this very row.
func (p *pending) has(row *table.Row) (sameID, same bool, _ error) {
	id, content := delivery.OfRow(&row.Event, p.maxRecord)
	for entry, err := range p.rows.Find(id[:]) {
		if err != nil {
			return false, false, err
		}
		sameID = true
		sameContent := bytes.HasPrefix(entry[identityBytes:], content[:])
		// A savepoint has a later ID than its transaction. A row with an earlier ID is another write.
		xid := binary.BigEndian.Uint32(entry[2*identityBytes:])
		mayBeSameWrite := int32(uint32(row.XID)-xid) >= 0
		if sameContent && mayBeSameWrite {
			return true, true, nil
		}
	}
	return sameID, false, nil
}
