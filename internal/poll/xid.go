package poll

import (
	"fmt"
	"strings"
)

// xidColumn is an SQL expression for the column that has the transaction ID of a row. Its methods return conditions that compare it with snapshots.
type xidColumn string

// limits splits a snapshot into its xmax and the array of the transactions that were running.
func limits(snapshot string) (xmax, running string) {
	xmax, running = splitSnapshot(snapshot)
	return literal(xmax) + "::xid8", literal("{"+running+"}") + "::xid8[]"
}

func splitSnapshot(snapshot string) (xmax, running string) {
	_, rest, _ := strings.Cut(snapshot, ":")
	xmax, running, _ = strings.Cut(rest, ":")
	return xmax, running
}

// unseen selects the rows that a snapshot does not see, by the index of their transaction IDs.
func (x xidColumn) unseen(snapshot string) string {
	if snapshot == "" {
		return "true"
	}
	xmax, running := limits(snapshot)
	return fmt.Sprintf("(%s >= %s or %[1]s = any(%[3]s))", x, xmax, running)
}

// visible selects the rows that a snapshot sees, and uses no index. next is an SQL expression.
func (x xidColumn) visible(next string) string {
	return fmt.Sprintf("pg_catalog.pg_visible_in_snapshot(%s, %s)", x, next)
}

// window selects the rows that next sees and done does not, by the index. It does not touch the rows of a transaction that is still running.
func (x xidColumn) window(done, next string) string {
	if done == "" {
		return x.visible(next)
	}
	xmax, running := limits(done)
	return fmt.Sprintf("(%[1]s >= %[2]s and %[1]s < pg_catalog.pg_snapshot_xmax(%[3]s) or %[4]s) and %[5]s", x, xmax, next, x.endedBy(running, next), x.visible(next))
}

// endedBy selects the rows of those transactions in an array that a snapshot sees, by the index. Both are SQL expressions.
func (x xidColumn) endedBy(running, snapshot string) string {
	return fmt.Sprintf("%s = any(array(select x from pg_catalog.unnest(%s) x where pg_catalog.pg_visible_in_snapshot(x, %s)))", x, running, snapshot)
}
