package prune

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/source"
)

// saveTimeout limits the time in which the totals are corrected, also after an interruption.
const saveTimeout = 10 * time.Second

func (o Options) wait(command string) source.Wait {
	return source.Wait{Command: command, Timeout: o.Timeout, Say: o.Say}
}

// withAudit compares the rows of some ages with their totals, and gives each table its result. It then calls remove, and subtracts the
// rows that were removed. own has walferry's role.
func (o Options) withAudit(ctx context.Context, own *pgx.Conn, tables []*pruned, ages audit.Span, remove func(context.Context) error) error {
	if !o.audited || len(tables) == 0 {
		return remove(ctx)
	}
	options := database.AuditOptions(o.DB, own, o.wait("prune"))
	options.Conn, options.Background = tables[0].conn, o.Background
	return audit.With(ctx, options, func(ctx context.Context, a *audit.Audit) error {
		if err := a.Compare(ctx, ages); err != nil {
			return err
		}
		for i, result := range a.Results() {
			tables[i].audit = result
			if result.Obstacle != nil && o.Database.Audit {
				o.Say(result.Obstacle.String())
			}
		}
		err := remove(ctx)
		if o.DryRun {
			return err
		}
		saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), saveTimeout)
		defer cancel()
		if err := a.Save(saving); err != nil {
			o.Say(fmt.Sprintf("the periods of the deleted rows become unknown to the audit: %v", err))
		}
		return err
	})
}

// passed returns an SQL condition for the rows of a leaf that the bridge has passed, and that the audit has judged if there was one.
func (t *pruned) passed(l leaf) string {
	if !t.audit.Compared() {
		return t.confirmed
	}
	return "(" + t.confirmed + " and " + t.audit.ComparedSQL(l.Name) + ")"
}

// measure returns the rows that dropping a partition removes from the totals. It reads them before the partition is locked. A row that is written
// later has not passed, and so prevents the drop.
func (t *pruned) measure(ctx context.Context, l leaf) (m audit.Removal, err error) {
	if !t.audit.Compared() || t.dryRun {
		return m, nil
	}
	err = t.transact(ctx, func(pgx.Tx) (err error) {
		m, err = t.audit.Measure(ctx, func(columns string) string {
			return "select " + columns + " from only " + l.Name + " as t where " + t.passed(l)
		})
		return err
	})
	return m, err
}

// delete runs a DELETE statement in the open transaction.
func (t *pruned) delete(ctx context.Context, sql string) (audit.Removal, error) {
	if t.audit.Compared() {
		return t.audit.Measure(ctx, func(columns string) string { return sql + " returning " + columns })
	}
	done, err := t.conn.Exec(ctx, sql)
	return audit.Removal{Rows: done.RowsAffected()}, err
}
