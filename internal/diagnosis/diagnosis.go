// Package diagnosis has the checks of `walferry doctor` that all sources share. Each source runs them among its own,
// where their conditions are met.
package diagnosis

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/pg"
)

// Timeout is how long all checks of one database together may take, unless `walferry doctor` has a longer --timeout.
const Timeout = 30 * time.Second

// Database is a database that is being checked, with the findings so far.
type Database struct {
	finding.List
	DB     database.DB // the source resolves its patterns
	Conn   *pgx.Conn
	Config pg.Target // that Conn was opened with

	Broker         finding.Broker
	Connections    int           // the limit that the role needs for the whole configuration
	Slots          Slots         // that the whole configuration has on this server
	TransactionAge time.Duration // older transactions are reported; zero means one hour
	// Running returns the status of the instance that knows best whether events move, or nil.
	Running func() *monitor.Status
	// Assess returns what `walferry status` says. Only its first call asks the servers.
	Assess func(context.Context) guard.Assessment
	// InspectTables returns the warnings about the outbox tables that `walferry init` prints too.
	InspectTables func(context.Context, database.DB, *pgx.Conn) (finding.List, error)

	Grants   []string // the statements that let a repair read the outbox tables
	Readable bool     // there is a store, and it can be read; see InspectStore
}

// Slots has the names of replication slots.
type Slots struct {
	Streamed  []string // each needs a walsender too
	Retention []string
}

// InspectStore lets the store check itself, and sets Readable. The caller reports the findings that apply to its
// source.
func (d *Database) InspectStore(ctx context.Context, systemID string) (found finding.Store) {
	if d.DB.Store != nil {
		found = d.DB.Store.Check(ctx, systemID, d.Broker)
		d.Readable = found.Unreadable == ""
	}
	return found
}

// ReportProgress reports a verdict, unless events move.
func (d *Database) ReportProgress(v *guard.Judgement) {
	const name, why = "progress", "no event is published meanwhile"
	repeatsBroker := v.Side == guard.Broker && d.Broker.Outage() != nil && d.Running() == nil
	switch {
	case v.Alarming() && repeatsBroker:
		d.Add(finding.Note, name, v.Sentence(), why)
	case v.Alarming():
		d.Add(finding.Failure, name, v.Sentence(), why, CureOf(v)...)
	case v.Is(guard.Decoding):
		d.Add(finding.Note, name, v.Sentence(), why, v.Cure)
	case v.Is(guard.Unknown):
		d.Add(finding.Note, name, v.Sentence(), "events may be waiting")
	}
}

// CureOf returns the next step of a verdict: its text, and then its statement or its command on a line of its own.
func CureOf(v *guard.Judgement) []string {
	switch {
	case v.Next == nil:
		return []string{"walferry status"}
	case v.Next.SQL != "":
		return []string{v.Cure, v.Next.SQL + ";"}
	case v.Next.Command != nil:
		return []string{v.Cure, v.Next.Line()}
	}
	return []string{v.Cure}
}
