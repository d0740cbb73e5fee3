package prune

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
)

// saveTimeout limits the time in which the totals are corrected, also after an interruption.
const saveTimeout = 10 * time.Second

func (o Options) wait(command string) source.Wait {
	return source.Wait{Command: command, Timeout: o.Timeout, Say: o.Say, Comparing: o.Progress}
}

// passed returns an SQL condition for the rows of a leaf that the bridge has passed. If the table was compared with its
// totals, the condition selects only rows that this comparison has judged.
func (t *pruner) passed(l leaf) string {
	if !t.audit.Compared() {
		return t.belowHorizon
	}
	return "(" + t.belowHorizon + " and " + t.audit.ComparedSQL(l.Name) + ")"
}

// measure reports whether each row of a partition is old and has been passed. If so, it also returns what dropping the
// partition removes from the totals. It reads the rows once, in the open transaction.
func (t *pruner) measure(ctx context.Context, l leaf) (rows audit.Removal, removable bool, err error) {
	oldAndPassed := t.age.Old + " and " + t.passed(l)
	if t.audit.Compared() && !t.dryRun {
		return t.audit.MeasureAll(ctx, l.from("true"), oldAndPassed)
	}
	sql := `/* walferry:removable */ select not exists (select ` + l.from("("+oldAndPassed+") is not true") + `)`
	err = searchpath.QueryRow(ctx, t.conn, sql).Scan(&removable)
	return rows, removable, err
}

// delete runs a DELETE statement in the open transaction, and returns what must be subtracted from the totals.
func (t *pruner) delete(ctx context.Context, sql string) (audit.Removal, error) {
	if t.audit.Compared() {
		return t.audit.Measure(ctx, func(columns string) string { return sql + " returning " + columns })
	}
	done, err := searchpath.ForEachRow(ctx, t.conn, sql, nil, nil, nil)
	return audit.Removal{Rows: done.RowsAffected()}, err
}
