package resend

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Totals is what the audit says about the periods of all outbox tables. The zero Totals says nothing.
type Totals struct {
	// PeriodStates has the state of each period. If it is nil, all periods are unknown.
	PeriodStates *audit.PeriodStates
	// Alarms describes the periods with unsent rows. Like the report of the audit, it may have only the first of them.
	Alarms []audit.Rows
}

// Audited reports whether there may be totals or alarms, even if the configuration has turned the audit off since.
func Audited(db database.DB, values state.Values) bool {
	return db.Database.Audit || audit.InUse(values, db.CheckpointKey())
}

// WithTotals turns the audit of db on if it is Audited, so that its queries read the age of each row.
func WithTotals(ctx context.Context, db database.DB) (database.DB, error) {
	if db.Database.Audit || db.Store == nil {
		return db, nil
	}
	values, err := db.Store.Read(ctx)
	db.Database.Audit = Audited(db, values)
	return db, err
}

// Compare compares the rows of some ages with their totals, and stores nothing. It needs a running bridge. Resolve the
// patterns of db first.
func Compare(ctx context.Context, db database.DB, conn *pgx.Conn, w source.Wait, ages audit.Span) (t Totals, err error) {
	err = audit.With(ctx, database.AuditOptions(db, conn, w), func(ctx context.Context, a *audit.Audit) error {
		if err := a.Compare(ctx, ages); err != nil {
			return err
		}
		t = Totals{PeriodStates: a.PeriodStates(), Alarms: a.Report().Unsent}
		return nil
	})
	return t, err
}

// Search tries to identify the unsent rows of the periods with a surplus, for delivery.Facts.Row. It reads the tables
// only if that may succeed. Call it once. Its result is void if Evidence.AwaitUpdates later reports a change.
func (t Totals) Search(ctx context.Context, snapshot *table.Snapshot, queries []table.Query, evidence *delivery.Evidence) error {
	if !t.PeriodStates.CanSearch() {
		return nil
	}
	return snapshot.ReadAll(ctx, table.Unsorted(queries), func(row *table.Row, _ *table.RowError) error {
		t.PeriodStates.Offer(row, evidence.StreakDoubts(row))
		return nil
	})
}

// Stored returns the alarms of earlier audits. It verifies no period. It says nothing if the audit of db is off.
func Stored(db database.DB, values state.Values) Totals {
	if !db.Database.Audit {
		return Totals{}
	}
	key := db.CheckpointKey()
	return Totals{
		PeriodStates: audit.StoredStates(values, key, database.AuditTables(db.Settings, db.Database.Outbox)),
		Alarms:       audit.StoredReport(values, key).Unsent,
	}
}

// Gone returns the value of Plan.Gone.
func (t Totals) Gone() (gone []audit.Rows) {
	for _, rows := range t.Alarms {
		if rows.Gone {
			gone = append(gone, rows)
		}
	}
	return gone
}
