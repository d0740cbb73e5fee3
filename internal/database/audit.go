package database

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// AuditTables returns how the rows of each of these entries of outbox are counted.
func AuditTables(o Settings, entries []config.Outbox) (tables []*audit.Table) {
	o.Database.Audit = true // a command's configuration may lack it
	for _, outbox := range entries {
		var marks []string
		if o.ReadsTables && outbox.Progress.Marks() {
			marks = []string{outbox.Progress.Column, outbox.Progress.SentAt}
		}
		t := audit.NewTable(o.Table(outbox), outbox.TimeColumn, marks, int(o.Kafka.MaxRecord))
		t.Match = o.Matches[outbox.Table]
		if outbox.Progress.By == config.ByDelete {
			t.Obstacle = "polling deletes each row that it has sent"
		}
		tables = append(tables, t)
	}
	return tables
}

// NewTotals returns empty totals for the writer of a slot's checkpoint, or nil if the audit is off.
func NewTotals(db DB) *audit.Stream {
	if !db.Database.Audit {
		return nil
	}
	sources := AuditTables(db.Settings, slices.Concat(db.Database.Outbox, db.Database.Patterns))
	for _, t := range sources[len(db.ConfiguredOutbox()):] {
		t.ByOID = true
	}
	return audit.NewStream(sources, db.CheckpointKey())
}

// NewFindings returns empty findings for the rows of db.Queries, or nil if the audit is off.
func NewFindings(db DB) *audit.Findings {
	if !db.Database.Audit {
		return nil
	}
	return audit.NewFindings(AuditTables(db.Settings, db.Database.Outbox))
}

// AuditOptions returns the options of an audit of all outbox tables. conn has walferry's role. Call Resolve first.
func AuditOptions(db DB, conn *pgx.Conn, w source.Wait) audit.Options {
	from := db.Source()
	return audit.Options{
		Tables: AuditTables(db.Settings, db.Database.Outbox), Skips: db.Database.SkipReplicated, Store: db.Store, Key: db.CheckpointKey(),
		Conn: conn, Connect: db.PG.Connect, Pooled: db.Pooled, Timeout: w.Timeout, Progress: w.Comparing,
		Counts: func(ctx context.Context, passed bool) (audit.Counts, error) { return from.Counts(ctx, conn, w, passed) },
	}
}

// ReadAudit returns the result of the latest audit, or nil if the audit is off.
func ReadAudit(ctx context.Context, db DB) (*audit.Report, error) {
	if !db.Database.Audit {
		return nil, nil
	}
	values, err := db.Store.Read(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the result of the audit: %w", err)
	}
	return audit.StoredReport(values, db.CheckpointKey()), nil
}

// FirstTotals is NewTotals for tables of which no row was sent so far, except for those that the caller adds. Call Resolve first.
func FirstTotals(ctx context.Context, db DB, conn *pgx.Conn, p *replication.Publication) (*audit.Stream, error) {
	totals := NewTotals(db)
	if totals == nil {
		return nil, nil
	}
	bases, err := audit.ReadBases(ctx, conn, AuditTables(db.Settings, db.Database.Outbox)...)
	totals.Follow(p, bases)
	return totals, err
}
