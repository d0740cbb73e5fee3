package database

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Align makes checkpoint c comparable with the publication p, by the stored values: see history.Memory.Align and AcceptReplaced.
func (db DB) Align(ctx context.Context, values state.Values, c *checkpoint.Checkpoint, p *replication.Publication) error {
	db = db.Remember(values)
	db.memory.Align(c, p)
	return db.AcceptReplaced(ctx, c.Membership, p, func(oid uint32, name string) bool {
		counts, _ := audit.StoredCounts(values, db.CheckpointKey()) // totals that cannot be read check no table
		return counts.BeganNew(oid, name)
	})
}

// AcceptReplaced updates was for each name under a pattern that has passed to another table without a gap. docs/adr/0019 has the rule. beganNew
// is audit.Counts.BeganNew. It connects only if a name has passed.
func (db DB) AcceptReplaced(ctx context.Context, was replication.Membership, p *replication.Publication, beganNew func(uint32, string) bool) error {
	replacements := db.Memory().Replacements(was, p)
	if len(replacements) == 0 {
		return nil
	}
	newTables := db.Memory().NewTables(p)
	return db.PG.With(ctx, func(conn *pgx.Conn) error {
		if err := SetForCatalog(ctx, conn); err != nil {
			return err
		}
		for _, r := range replacements {
			getsTotals := newTables[r.OID] != "" && len(p.Names) < audit.MaxTables
			harmless, err := db.leavesNoGap(ctx, conn, r, getsTotals || beganNew(r.OID, r.Name))
			if !harmless { // it may have been dropped again meanwhile, and then counts like any dropped table
				harmless, _ = isDropped(ctx, conn, r.OID) // if this fails, the first result holds
			}
			if harmless {
				was[r.Name] = p.Membership[r.Name]
			} else if err != nil {
				return fmt.Errorf("check table %s, which has replaced another: %w", r.Name, err)
			}
		}
		return nil
	})
}

// leavesNoGap judges one replacement. counted says that the totals of the table, if the audit is on, begin with its first event.
func (db DB) leavesNoGap(ctx context.Context, conn *pgx.Conn, r history.Replacement, counted bool) (bool, error) {
	formerIsGone, err := isDropped(ctx, conn, r.Former)
	switch {
	case err != nil:
		return false, err
	case r.Renamed:
		return formerIsGone || r.FormerRenamed, nil
	case !formerIsGone:
		return false, nil
	}
	schema, name, _ := strings.Cut(r.Name, ".")
	successor := replication.Table{Schema: schema, Name: name}
	if counted && db.Database.Audit && !db.Database.SkipReplicated {
		patterns := db.Database.Patterns
		entry := patterns[slices.IndexFunc(patterns, func(p config.Outbox) bool { return db.Table(p).Matches(schema, name) })]
		entry.Table = r.Name
		audited, err := AuditTables(db.Settings, []config.Outbox{entry})[0].ShowsUnsent(ctx, conn)
		if err != nil {
			return false, err
		}
		if audited { // the audit cannot see deleted rows
			return table.KeepsEarlyRows(ctx, conn, db.Database.Publication, successor)
		}
	}
	return table.FollowedPublication(ctx, conn, db.Database.Publication, successor)
}

func isDropped(ctx context.Context, conn *pgx.Conn, oid uint32) (dropped bool, err error) {
	err = conn.QueryRow(ctx, `/* walferry:dropped */ select not exists (select from pg_catalog.pg_class where oid = $1)`, oid).Scan(&dropped)
	return dropped, err
}
