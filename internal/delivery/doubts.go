package delivery

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/replication"
)

// doubts has what the catalog says against the streak of one outbox table: the reasons why a row may never have been
// sent although its xmin is in a range.
type doubts struct {
	// parts has the table and its partitions, by OID. A row of any other relation is in doubt.
	parts map[uint32]part
	// added has the names of the parts that may have rows which the slot did not send, and that no command has checked.
	added []string
	// rewriters has catalogRow.Rewriters of all parts.
	rewriters []uint32
	// created is the transaction that created the table. It may be among rewriters, but has rewritten nothing.
	created uint32
	// excludable is part.Excludable of the outbox table.
	excludable uint64
}

// inspect compares the streak with the server as it is now, and returns the value of Evidence.doubts. A table for which the
// streak does not hold gets no entry.
func (s *Streak) inspect(ctx context.Context, conn *pgx.Conn) (map[string]*doubts, error) {
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || !s.isOn(server.SystemID, server.Timeline) {
		return nil, err
	}
	now, _, err := s.look(ctx, conn)
	if len(now) > 0 {
		s.forgetIfRestored(now[0].Next)
	}
	all := map[string]*doubts{}
	for i := range now {
		row := &now[i]
		t := s.Tables[row.Table]
		p := s.parts[row.OID]
		if t.OID != row.Root { // another table has taken the name
			continue
		}
		if row.Parent == 0 {
			all[row.Table] = &doubts{parts: map[uint32]part{}, created: row.Created, excludable: p.Excludable}
		}
		d := all[row.Table]
		d.parts[row.OID] = p
		d.rewriters = slices.Compact(append(d.rewriters, row.Rewriters...))
		if p.Added.unchecked(t) {
			d.added = append(d.added, row.Name)
		}
	}
	return all, err
}

// mayBeUnsent reports whether the slot may never have sent a row, although the ranges of t contain its xmin.
func (d *doubts) mayBeUnsent(t *tableStreak, relation uint32, xid uint64) bool {
	p, known := d.parts[relation]
	return !known || p.mayBeUnsent(t, xid)
}

// rewrote reports whether a transaction may have rewritten the table. d may be nil.
func (d *doubts) rewrote(xid uint32) bool {
	return d != nil && xid != d.created && slices.Contains(d.rewriters, xid)
}
