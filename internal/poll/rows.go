package poll

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/table"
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

// Way is how a configuration has kept the progress of a table.
type Way struct {
	By            string   `json:"by"`
	Column        string   `json:"column,omitempty"`
	Number        int      `json:"number,omitempty"` // of Column, which may be renamed
	Pending       []string `json:"pending,omitempty"`
	NullIsPending bool     `json:"null_is_pending,omitempty"`
	Sent          string   `json:"sent,omitempty"`
	Order         string   `json:"order"`
	Where         string   `json:"where,omitempty"` // is only compared: no stored text is run as SQL
}

// formerly returns the rows of a described table as the configuration of the Place saw them, but without progress.where.
func (r Rows) formerly() Rows {
	t, p := r.table, r.place
	was, w := *t, p.Way
	was.Progress = config.ProgressOptions{By: w.By, Column: w.Column, Pending: w.Pending, NullIsPending: w.NullIsPending, Sent: w.Sent}
	for name, c := range t.Columns {
		if t.is(p) && c.Number == w.Number {
			was.Progress.Column = name
		}
	}
	if _, ok := t.Columns[w.Order]; ok {
		was.Query.OrderColumn = w.Order
	}
	return was.At(p)
}

// changedRows compares what the last and the present configuration say about the rows of a table. It stops at the worst difference.
func (r Rows) changedRows(ctx context.Context, conn *pgx.Conn) (configchange.PolledTable, error) {
	t, p := r.table, r.place
	found := configchange.PolledTable{Name: t.SQLName()}
	if p.Way == nil || reflect.DeepEqual(p.Way, t.way()) {
		return found, nil
	}
	found.FormerBy = p.Way.By
	found.FormerWhere = p.Way.Where
	was := r.formerly()
	countsAsSent, readable, err := t.hasRow(ctx, conn, was.Pending()+" and "+r.Delivered())
	snapshotOfAnotherTable := p.bySnapshot() && !t.is(p)
	found.Unreadable = !readable || snapshotOfAnotherTable
	found.CountsAsSent = countsAsSent
	if err != nil || found.Unreadable || found.CountsAsSent {
		return found, err
	}
	found.LeftAlone, _, err = t.hasRow(ctx, conn, was.Pending()+" and ("+r.unsent()+") is not true")
	if err != nil || found.LeftAlone {
		return found, err
	}
	found.Repeated, _, err = t.hasRow(ctx, conn, was.Delivered()+" and "+r.unsent())
	if err != nil || found.Repeated || p.Way.Where == t.Progress.Where {
		return found, err
	}
	found.HeldBack, err = t.HeldBack(ctx, conn)
	if err == nil && p.Way.Where != "" { // the former condition may have held back any row that is not sent
		found.Due, err = r.Waiting(ctx, conn)
	}
	return found, err
}

// leftWithRows returns the tables that may have pending rows, among those that have left the configuration.
func leftWithRows(ctx context.Context, conn *pgx.Conn, left []leftTable) (withRows []configchange.LeftTable, _ error) {
	for _, l := range left {
		if _, err := l.table.Describe(ctx, conn); err != nil {
			return nil, err
		}
		has, readable, err := l.table.hasRow(ctx, conn, l.table.At(l.place).formerly().Pending())
		if err != nil {
			return nil, err
		}
		if has || !readable {
			withRows = append(withRows, configchange.LeftTable{Name: l.table.SQLName(), Certain: has})
		}
	}
	return withRows, nil
}

const newDoubt = "doubt = gen_random_uuid()"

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

// withheldClass is Class for the rows that are held back or have another status, and NULL for the
// others. The table must have marks.
func (r Rows) withheldClass() string {
	return fmt.Sprintf("case %s when '%[2]c' then '%[2]c' when '%[3]c' then '%[3]c' end",
		r.Class(), table.ClassHeld, table.ClassOther)
}

// FirstMark tells the marks of walferry from those of the relay before it, whose records cannot be matched with rows.
type FirstMark struct {
	XID   uint64 `json:"xid"`   // no mark of walferry has a lower one
	Table string `json:"table"` // cluster and OID: a copy of the table has other transaction IDs
}

// moved reports whether the transaction IDs of the rows may not be those that the Place is about.
func (r Rows) moved() bool {
	t, p := r.table, r.place
	return !t.Progress.Marks() && (t.future || p.bySnapshot() && !t.is(p))
}

// Notices returns warnings about what the last poller has noticed in the table.
func (r Rows) Notices() (found finding.List) {
	t, p := r.table, r.place
	for _, kind := range []*noticeKind{&ignoredRows, &changedRows, &deletedRows, &detachedParts, &truncations} {
		if n := kind.of(&p); n.Rows > 0 && time.Since(n.Last) < noticeFor {
			text := fmt.Sprintf(kind.found, humanize.Comma(n.Rows), t.SQLName()) + ", the last at " + n.Last.Format(time.RFC3339)
			found.Add(finding.Warning, kind.name, text, kind.why, kind.cure)
		}
	}
	return found
}

// whyDoubted says why rows that the Place covers may not be delivered, or returns "".
func (r Rows) whyDoubted() string {
	t, p := r.table, r.place
	switch {
	case t.Progress.Marks() || r.moved():
	case p.triggerChanged(t.Parts):
		return "trigger " + stampTrigger + " of table " + t.SQLName() + " was disabled or created again: " +
			"rows that were inserted with an old transaction ID meanwhile are not published"
	case p.Parts == nil && p.Polled && p.bySnapshot() && t.Migrated:
		return "table " + t.SQLName() + " was rewritten or has an attached partition, and an earlier version of walferry may have passed over rows then"
	}
	return ""
}

// counted returns the totals of the Place, if it has taken the same rows for delivered as the table's configuration does.
func (r Rows) counted() Counted {
	was, is := r.place.Way, r.table.way()
	if !r.place.Polled || !r.table.is(r.place) || was == nil || was.By != is.By || was.Number != is.Number || was.Sent != is.Sent {
		return Counted{}
	}
	return r.place.Counted
}

// basis returns the Basis for new totals. It is zero if a row looks delivered already, or if that cannot be found out quickly.
func (r Rows) basis(ctx context.Context, conn *pgx.Conn, audited *audit.Table) audit.Basis {
	bases, err := audit.ReadBases(ctx, conn, audited)
	if err != nil {
		return audit.Basis{}
	}
	found, err := r.table.query(ctx, conn, "set local statement_timeout = '5s';", "select from "+r.table.from()+" where "+r.Delivered()+" limit 1")
	if err != nil || len(found) > 0 {
		return audit.Basis{}
	}
	return bases[audit.KeyOf(audited.String())]
}
