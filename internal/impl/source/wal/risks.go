package wal

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
)

// Risks returns notes about defaults of Postgres that hurt only after an outage. They are no warnings, because `walferry doctor` would then fail
// on every new server. Resolve o first.
func Risks(ctx context.Context, o database.DB, conn *pgx.Conn) (found finding.List, err error) {
	var unlimited, commitTimes bool
	err = conn.QueryRow(ctx, `/* walferry:risks */ select current_setting('max_slot_wal_keep_size') = '-1', current_setting('track_commit_timestamp')::bool`).
		Scan(&unlimited, &commitTimes)
	if err != nil {
		return nil, fmt.Errorf("read the settings of the server: %w", err)
	}
	if unlimited {
		found.Add(finding.Note, "WAL limit", "max_slot_wal_keep_size is unlimited",
			"while walferry cannot publish, Postgres keeps all WAL, which can fill the disk",
			"set it below the free disk space. A slot that exceeds the limit is lost, and `walferry recover` publishes the rows that the tables still have")
	}
	var unordered []string
	for _, t := range o.Database.Outbox {
		if t.OrderColumn == "" {
			unordered = append(unordered, t.Table)
		}
	}
	if len(unordered) > 0 && !commitTimes {
		found.Add(finding.Note, "row order", "no column gives the order of the rows in "+finding.Some(unordered),
			"after a lost slot, events with the same key may be published in the wrong order",
			"set outbox.order_column to an identity column, or turn track_commit_timestamp on. Both help only for rows that are written afterwards")
	}
	return found, nil
}
