package delivery

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/source/poll"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/wiring"
)

// With polling no Streak is stored: the progress and the row say whether it is delivered. Commands make one of that, so that a Settlement can
// add its exceptions.

// Polled returns the Streak of a database whose tables are described, and whose record has passed poll.Database.Check.
func Polled(d *poll.Database, r *poll.Record, values state.Values) *Streak {
	s := &Streak{key: d.Key, values: values, classes: map[string]string{}, marked: map[string]bool{}, record: record{Version: version, Tables: map[string]*streamed{}}}
	for i := range d.Tables {
		t := &d.Tables[i]
		s.ID, s.SystemID = r.ID+"/"+t.SystemID+r.Doubt, t.SystemID
		s.marked[t.Name()] = t.Progress.Marks()
		s.classes[t.Name()], s.Tables[t.Name()] = t.Class(r.Progress[t.Name()]), &streamed{OID: t.OID, XIDs: ranges{0}}
	}
	settled := s.apply(values[d.Key+settledKey])
	for _, t := range s.Tables {
		// A table that the Settlement lacks may have had another name then.
		if t.Checked == 0 && (r.Doubt != "" || settled.owesOthers(s.Tables)) {
			t.XIDs = nil
		}
	}
	return s
}

// LoadPolled is Polled for a caller that has read nothing. After an error the Streak proves nothing.
func LoadPolled(ctx context.Context, o wiring.Options, conn *pgx.Conn) (*Streak, error) {
	d := wiring.Polling(o)
	r, values, err := d.Look(ctx, conn)
	if err != nil {
		return &Streak{key: d.Key, classes: map[string]string{}, changed: true}, err
	}
	return Polled(d, &r, values), nil
}

// Class returns the value of table.Query.Class for schema.table, or "" unless it is polled.
func (b *Book) Class(table string) string { return b.streak.classes[table] }

// Classify makes the queries select what Row needs to know of a polled row. b may be nil.
func (b *Book) Classify(queries []table.Query) []table.Query {
	for i := 0; i < len(queries) && b != nil; i++ {
		queries[i].Class = b.Class(queries[i].Table.Schema + "." + queries[i].Table.Name)
	}
	return queries
}

// ByClass returns the state that a polled row has unless it is a dead letter.
func (b *Book) ByClass(table string, class byte, xid uint64) State {
	switch t := b.streak.Tables[table]; {
	case class == poll.ClassPending:
		return Waiting
	case class == poll.ClassHeld:
		return HeldBack
	case class == poll.ClassEarlier, class == poll.ClassOther:
		return LeftOut
	case t == nil, b.unproven, !t.XIDs.has(xid):
	case class == poll.ClassDelivered, class == poll.ClassSkipped && xid < t.Checked:
		return Delivered
	}
	return Unknown
}

// Doubts reports whether ByClass may return Unknown for a row of poll.ClassDelivered.
func (b *Book) Doubts(table string) bool { return b.unproven || !b.streak.Tables[table].whole() }

// Unproven reports whether no row of a polled table is known to be delivered until a command has settled it.
func (b *Book) Unproven(table string) bool {
	t := b.streak.Tables[table]
	return t == nil || t.XIDs == nil || len(b.lost) > 0
}
