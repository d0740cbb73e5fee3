// Package diagnosis has the checks of `walferry doctor` that all sources share. Each source runs them among its own, where their conditions are met.
package diagnosis

import (
	"context"
	"regexp"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/finding"
	"github.com/walferry/walferry/internal/guard"
	"github.com/walferry/walferry/internal/monitor"
)

// Timeout is how long all checks of one database together may take.
const Timeout = 30 * time.Second

// Database is a database that is being checked, with the findings so far.
type Database struct {
	finding.List
	DB     database.DB // the source resolves its patterns
	Conn   *pgx.Conn
	Config *pgx.ConnConfig // that Conn was opened with

	Broker         finding.Broker
	Databases      int           // how many the configuration has
	TransactionAge time.Duration // older transactions are reported; zero means one hour
	// Running returns the status of the database's bridge, or nil if none answers: it may run on another host.
	Running func() *monitor.Status
	// InspectTables returns the warnings about the outbox tables that `walferry init` prints too.
	InspectTables func(context.Context, database.DB, *pgx.Conn) (finding.List, error)

	Readable bool // there is a store, and it can be read; see InspectStore
}

// InspectStore lets the store check itself, and sets Readable. The caller reports the findings that apply to its source.
func (d *Database) InspectStore(ctx context.Context, systemID string) (found finding.Store) {
	if d.DB.Store != nil {
		found = d.DB.Store.Check(ctx, systemID, d.Broker)
		d.Readable = found.Unreadable == ""
	}
	return found
}

// ReportProgress reports a verdict, which may be nil, unless events move.
func (d *Database) ReportProgress(v *guard.Judgement, running *monitor.Status) {
	const name, why = "progress", "no event is published meanwhile"
	switch {
	case v.Is(guard.Stalled) && v.Cure == "": // only a bridge knows that it has halted
		d.Add(finding.Failure, name, v.Reason, why, running.Hint)
	case v.Is(guard.Stalled):
		d.Add(finding.Failure, name, v.Reason, why, withSQL(v.Cure)...)
	case v.Is(guard.Decoding):
		d.Add(finding.Note, name, v.Reason, why, v.Cure)
	case v.Is(guard.Unknown):
		d.Add(finding.Note, name, "unknown: "+v.Reason, "events may be waiting")
	}
}

var quotedStatement = regexp.MustCompile("`(SELECT [^`]*)`")

// withSQL returns a cure, followed by its statement as a step of its own.
func withSQL(cure string) []string {
	if m := quotedStatement.FindStringSubmatch(cure); m != nil {
		return []string{cure, m[1] + ";"}
	}
	return []string{cure}
}
