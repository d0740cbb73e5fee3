package recovery

import (
	"context"
	"maps"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// move is a backfill over the checkpoint of another cluster, which a person has declared replaced.
// No LSN or transaction ID of that cluster means anything here. But the audit's totals describe rows, so they still
// tell which rows need no publishing.
type move struct {
	*request

	// former is the last checkpoint of the other cluster, and values are what is stored beside it.
	former *checkpoint.Checkpoint
	values state.Values

	// totals is nil until compare has run, and if the audit is off.
	totals *audit.Move

	// tables has the result of each table that compare has read, by decode.Event.Source.
	tables map[int]*audit.MovedTable

	// narrowed has the tables whose queries skip the verified periods.
	narrowed map[int]bool
}

// narrows reports whether the queries skip the verified periods of any table. m may be nil.
func (m *move) narrows() bool { return m != nil && len(m.narrowed) > 0 }

// skips reports whether the queries leave a row out because it is verified. m may be nil.
func (m *move) skips(row *table.Row) bool {
	return m != nil && m.narrowed[row.Event.Source] && m.totals.Verifies(row)
}

// compare compares the tables with the totals, and narrows the queries to the rows that may be missing.
func (m *move) compare(ctx context.Context, snapshot *table.Snapshot, queries []table.Query) error {
	if !m.DB.Database.Audit {
		return nil
	}

	doubts, err := delivery.ReadFormerDoubts(ctx, m.DB, m.values, m.former)
	if err != nil {
		return err
	}
	readsAll, err := m.hasParkedKeys(ctx)
	if err != nil {
		return err
	}

	var read int64
	countRow := func() {
		read++
		m.progress(stageTotals, read, 0)
	}

	m.totals = audit.NewMove(m.values, m.DB.CheckpointKey())
	m.tables = map[int]*audit.MovedTable{}
	m.narrowed = map[int]bool{}
	for i, t := range database.AuditTables(m.DB.Settings, m.DB.Database.Outbox) {
		skips, err := snapshot.Skips(ctx, queries[i])
		if err != nil {
			return err
		}
		if skips {
			continue
		}

		err = snapshot.With(func(conn *pgx.Conn) (err error) {
			m.tables[i], err = m.totals.Compare(ctx, conn, t, doubts.Of(t.String()), countRow)
			return err
		})
		if err != nil {
			return err
		}
		if condition := m.tables[i].UnverifiedSQL(); condition != "" && !readsAll {
			queries[i] = queries[i].And(condition)
			m.narrowed[i] = true
		}
	}
	return nil
}

// hasParkedKeys reports whether an open dead letter parks a key. Only the letter's row then tells which missing rows
// follow it, and that row may be in a verified period.
func (m *move) hasParkedKeys(ctx context.Context) (bool, error) {
	if !m.DB.Database.ParksKeys() {
		return false, nil
	}

	letters, err := delivery.Count(ctx, m.DB, nil)
	return len(letters.Keys) > 0, err
}

// closing returns the values that end earlier alarms and accepted gaps, once each row is accounted for.
// m may be nil.
func (m *move) closing() state.Values {
	if m == nil {
		return nil
	}

	values := state.Values{}
	if m.totals != nil {
		maps.Copy(values, m.totals.Values())
	}

	key := m.DB.CheckpointKey()
	for _, name := range source.OpenGaps(m.values, key) {
		before, err := commands.SavedCheckpoint(m.values, key, name)
		if err != nil { // the gap stays open, and `walferry repair` reports the error
			continue
		}

		hasReadAllTables := len(source.SkippedTables(m.DB.Database.Outbox, before, m.former)) == 0
		if hasReadAllTables && m.Where == "" {
			values[checkpoint.SavedKey(key, name)] = nil
		}
	}
	return values
}
