package recovery

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
)

// countPublished notes a row that is about to be published, unless the bridge has counted it as delivered or as a dead letter.
func (r *recovery) countPublished(row *table.Row) error {
	if r.findings == nil {
		return nil
	}
	known, err := r.book.Row(row)
	if known.Owed() {
		r.findings.Publish(row)
	}
	return err
}

// totals returns those of the audit after the recovery, or nil if it is off.
func (r *recovery) totals(ctx context.Context) (totals *audit.Stream, err error) {
	all := r.kept == nil && r.bound.since == 0 && r.value == nil // the candidates are exactly the rows that the slot does not send
	if all && r.Where == "" {
		err = r.snapshot.With(func(conn *pgx.Conn) (err error) {
			totals, err = database.FirstTotals(ctx, r.DB, conn, r.publication)
			return err
		})
	} else {
		totals = database.NewTotals(r.DB)
		if !r.doubted && !r.streak.LettersMoved() {
			totals.Resume(r.store.Values(), r.server)
		}
		totals.Follow(r.publication, nil)
		if r.Where != "" { // the rows that are left out may be in any period of the earlier totals
			totals.NoteUncounted()
		}
	}
	totals.Recovered(r.findings, all)
	return totals, err
}
