package wal

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/replication"
)

// Risks returns notes about defaults of Postgres that hurt only after an outage. They are no warnings, because `walferry doctor` would then fail
// on every new server. Resolve db first.
func Risks(ctx context.Context, db database.DB, conn *pgx.Conn) (found finding.List, err error) {
	var unlimited, commitTimes bool
	err = conn.QueryRow(ctx, `/* walferry:risks */ select current_setting('max_slot_wal_keep_size') = '-1', current_setting('track_commit_timestamp')::bool`).
		Scan(&unlimited, &commitTimes)
	if err != nil {
		return nil, fmt.Errorf("read the settings of the server: %w", err)
	}
	if unlimited {
		found.Add(finding.Note, "WAL limit", "max_slot_wal_keep_size is unlimited",
			"while walferry cannot publish, Postgres keeps all WAL, which can fill the disk",
			"set it below the free disk space. A slot that exceeds the limit is lost, and so are unpublished events whose rows are deleted")
	}
	var unordered []string
	for _, t := range db.Database.Outbox {
		if t.OrderColumn == "" {
			unordered = append(unordered, t.Table)
		}
	}
	updated, err := database.UpdatedTables(ctx, conn, unordered...)
	return append(found, orderRisks(db, commitTimes, updated)...), err
}

// orderRisks reports the tables without an order column. One that has lost its column is a warning, because no default explains it.
func orderRisks(db database.DB, commitTimes bool, updated []string) (found finding.List) {
	const name, why = "row order", "after a lost slot, events with the same key may be published in the wrong order"
	var unset, neverHad, dropped, reordered []string
	for _, t := range db.Database.Outbox {
		switch wasDropped, missing := db.MissingOrder[t.Table]; {
		case wasDropped:
			dropped = append(dropped, t.Table)
		case slices.Contains(updated, t.Table): // an updated row has the commit time of the UPDATE
			reordered = append(reordered, t.Table)
		case t.OrderColumn != "", commitTimes:
		case missing:
			neverHad = append(neverHad, t.Table)
		default:
			unset = append(unset, t.Table)
		}
	}
	if len(dropped) > 0 {
		found.Add(finding.Warning, name, "column "+config.OwnOrder+", which outbox.order_column names, is missing in "+finding.Some(dropped), why,
			"a schema tool may have dropped it: see docs/guides/schema.md. Remove the option, or add the column to each table:", addOrderSQL(dropped[0]))
	}
	if len(reordered) > 0 {
		found.Add(finding.Note, name, "no column gives the order of the rows in "+finding.Some(reordered)+", and rows were updated", why,
			"set outbox.order_column to an identity column, or else to the time at which a row was created")
	}
	if len(neverHad) > 0 {
		found.Add(finding.Note, name, "no column gives the order of the rows in "+finding.Some(neverHad)+", because "+config.OwnOrder+" is missing", why,
			"turn track_commit_timestamp on, or add the column to each table. Both help only for rows that are written afterwards:", addOrderSQL(neverHad[0]))
	}
	if len(unset) > 0 {
		found.Add(finding.Note, name, "no column gives the order of the rows in "+finding.Some(unset), why,
			"set outbox.order_column to an identity column, or turn track_commit_timestamp on. Both help only for rows that are written afterwards")
	}
	return found
}

// addOrderSQL adds config.OwnOrder to a table. With its own default at once, Postgres would rewrite the table. Without any, old rows would sort last.
func addOrderSQL(table string) string {
	schema, name, _ := strings.Cut(table, ".")
	return fmt.Sprintf("ALTER TABLE %s ADD COLUMN %s timestamptz DEFAULT now(), ALTER COLUMN %[2]s SET DEFAULT clock_timestamp();",
		replication.Table{Schema: schema, Name: name}, config.OwnOrder)
}
