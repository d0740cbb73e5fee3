package poll

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/table"
)

// xmin is the transaction that has written the present version of a row, with its epoch.
func xmin() string { return table.FullXID("t.xmin", "(select "+table.SnapshotXmax+")") }

// Class returns an SQL expression that says what the Place and the row with the alias t tell of its delivery. Call Describe first.
func (r Rows) Class() string {
	t, p := r.table, r.place
	doubt, class := "false", table.ClassEarlier
	switch {
	case !t.Progress.Marks() && p.Skipped != 0:
		doubt, class = fmt.Sprintf("%s <= %d", column(t.order()), p.Skipped), table.ClassSkipped
	case !t.Progress.Marks():
	case p.FirstMark.Table == t.identity():
		doubt = fmt.Sprintf("%s < %d", xmin(), p.FirstMark.XID)
	default:
		doubt = "true"
	}
	unsent := table.ClassPending
	if t.Progress.Where != "" {
		unsent = table.ClassHeld
	}
	return fmt.Sprintf("case when %s then '%c' when (%s) is not true then '%c' when %s then '%c' else '%c' end",
		r.unsent(), unsent, r.Delivered(), table.ClassOther, doubt, class, table.ClassDelivered)
}

// FirstMark tells the marks of walferry from those of the relay before it, whose records cannot be matched with rows.
type FirstMark struct {
	XID   uint64 `json:"xid"`   // no mark of walferry has a lower one
	Table string `json:"table"` // cluster and OID: a copy of the table has other transaction IDs
}

// noteFirstMark adds the FirstMark of a table to l.Places, unless it is there. Call it before rows are marked.
func (l *Lease) noteFirstMark(ctx context.Context, conn *pgx.Conn, t *Table) error {
	p := l.Places[t.Name()]
	if p.FirstMark.Table == t.identity() {
		return nil
	}
	rows, err := run(ctx, conn, "select "+table.SnapshotXmax)
	if err == nil {
		p.FirstMark = FirstMark{uint64(digits(rows[0][0])), t.identity()}
		l.Places[t.Name()] = p
	}
	return err
}
