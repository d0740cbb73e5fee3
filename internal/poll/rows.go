package poll

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/source"
)

// Rows are the rows of a table, as a Place divides them into delivered ones and others.
type Rows struct {
	table *Table
	place Place
}

// Pending returns an SQL condition that is true for the rows of alias t that are not delivered, and that polling would publish. It may be NULL
// for others. A row whose dead letter is stored counts as delivered. With progress.where, it needs localZone.
func (r Rows) Pending() string {
	if r.table.Progress.Where == "" {
		return r.unsent()
	}
	return "(" + r.unsent() + " and " + r.table.where() + ")"
}

// unsent is Pending without progress.where.
func (r Rows) unsent() string {
	t, p := r.table, r.place
	if t.Progress.Marks() {
		return t.unmarked("t.")
	}
	pending := r.undone()
	if p.Next != "" {
		pending += fmt.Sprintf(" and (%s > %d or not %s or not %s)", column(t.order()), p.After, t.xid().visible(literal(p.Next)), r.inWindowParts())
	}
	return "(" + pending + ")"
}

// Delivered is like Pending, for the rows that are delivered. A row with another status is neither.
func (r Rows) Delivered() string {
	switch r.table.Progress.By {
	case config.ByStatus:
		return column(r.table.Progress.Column) + r.table.equals(r.table.Progress.Column) + literal(r.table.Progress.Sent)
	case config.ByDelete:
		return "false"
	}
	return "not (" + r.unsent() + ")"
}

// undone selects the rows that the closed windows have not delivered.
func (r Rows) undone() string {
	t, p := r.table, r.place
	if p.Parts == nil || !t.partitioned() {
		return t.xid().unseen(p.Done)
	}
	cases := ""
	for _, oid := range slices.Sorted(maps.Keys(p.Detached)) {
		cases += fmt.Sprintf("when t.tableoid = %d::oid then %s ", oid, t.xid().unseen(p.Detached[oid]))
	}
	return fmt.Sprintf("case %swhen t.tableoid = any(%s) then %s else true end", cases, p.Parts.array(), t.xid().unseen(p.Done))
}

// inWindowParts selects the rows of the partitions that the open window reads.
func (r Rows) inWindowParts() string {
	t, p := r.table, r.place
	if p.NextParts == nil || !t.partitioned() {
		return "true"
	}
	return "t.tableoid = any(" + p.NextParts.array() + ")"
}

// inWindow selects the rows of the window from Place.Done to the snapshot next, which is an SQL expression.
func (r Rows) inWindow(next string) string {
	t, p := r.table, r.place
	if p.covers(p.NextParts) {
		return t.xid().window(p.Done, next) + " and " + r.inWindowParts()
	}
	return t.xid().visible(next) + " and " + r.undone() + " and " + r.inWindowParts()
}

// anyPending returns an SQL expression that is true if a row is Pending. It does not read what a long transaction has written so far.
// With one condition for both kinds of rows, Postgres would expect an early match, and read the whole index.
func (r Rows) anyPending() string {
	t, p := r.table, r.place.simplified(r.table.Parts)
	if t.Progress.Marks() || p.Done == "" || p.Parts != nil {
		return t.exists(t.At(p).Pending())
	}
	xmax, running := limits(p.Done)
	pending := " and " + t.At(p).Pending() + " is true" // which uses no index
	return t.exists(column(t.Progress.Column)+" >= "+xmax+pending) + " or " + t.exists(t.xid().endedBy(running, "pg_current_snapshot()")+pending)
}

// Waiting counts the rows that are not delivered.
func (r Rows) Waiting(ctx context.Context, conn *pgx.Conn) (source.RowCount, error) {
	return r.table.count(ctx, conn, "", r.Pending())
}
