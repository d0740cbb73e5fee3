// Package source says what commands may ask of the place that a bridge gets its events from, and has the classes
// of its errors. The sources are internal/wal and internal/poll, and the package wiring chooses among them.
package source

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Source tells how far the bridge has come through the rows of a database.
type Source interface {
	Owner
	// ReadServer reads the server's identity and settings, and fails unless they allow the source.
	ReadServer(ctx context.Context, conn *pgx.Conn) (replication.Server, error)
	// Passed returns a checkpoint that covers the events which the stored values prove to be passed, or nil if the source was never set up.
	// A source whose events have no LSN returns the zero one, which covers none.
	Passed(values state.Values) (*checkpoint.Checkpoint, error)
	// Timeline returns the timeline on which the stored progress was written. It is zero if that is not known.
	Timeline(values state.Values) pg.Timeline
	// CheckTimeline fails with a gap if it finds that a server of the same cluster was never on that timeline. cfg leads to the server.
	CheckTimeline(ctx context.Context, values state.Values, cfg pg.Target, server pg.Timeline) error
	// Writer returns the identifier with which the source acquires its store, according to the stored values.
	Writer(values state.Values) string
	// Target returns what a flow.Watcher needs to tell whether events move.
	Target() flow.Target
	// Proof reads the evidence of which rows are delivered.
	Proof(ctx context.Context) (Proof, error)
	// ProofAfter is Proof for a caller that has read the stored values. If passed is not "", it is a snapshot for which Await has returned,
	// and the values are those of a later Verify.
	ProofAfter(ctx context.Context, values state.Values, passed string) (Proof, error)
	// AwaitProof returns the present moment, and a proof by which its rows may be deleted. It waits for the bridge if the proof needs that.
	// If all is true, it also waits until no row of the moment is pending.
	AwaitProof(ctx context.Context, conn *pgx.Conn, w Wait, all bool) (Moment, Proof, error)
	// Withheld returns, by schema.table, a value for table.Query.Class that needs no stored progress.
	// It tells only the rows of table.ClassHeld and table.ClassOther. A table without such rows has no entry.
	Withheld(ctx context.Context) (map[string]string, error)
	// Counts returns the totals of the audit. If passed is true, it first waits until they have each sent row that a read of the tables has found.
	Counts(ctx context.Context, conn *pgx.Conn, w Wait, passed bool) (audit.Counts, error)
	// RowUse returns the column that sorts the rows of a table, or "", and how the source records their delivery in the table.
	RowUse(t *config.Outbox) (order string, progress config.ProgressOptions)
	// Await waits until each transaction that was visible at a moment is delivered, or has become dead letters. It fails after w.Timeout.
	Await(ctx context.Context, conn *pgx.Conn, m Moment, w Wait) error
	// Verify fails if the source may have passed events without the bridge. Otherwise it returns the present moment, and the stored values
	// that it has compared the source with.
	Verify(ctx context.Context, conn *pgx.Conn) (Moment, state.Values, error)
	// Hold says who holds the source, so that no other bridge can publish. It returns the zero Hold if nobody does.
	Hold(ctx context.Context, conn *pgx.Conn) (Hold, error)
	// Status collects the facts about whether events move, which may take seconds. running is the status of a bridge that answers, or nil.
	// After an error, the result has what was found until then.
	Status(ctx context.Context, running *monitor.Status) (Status, error)
	// Inspect makes the checks that a bridge makes at its start, and changes nothing. It returns nil if they pass. If a check fails for a reason
	// that only a person can correct, it returns that error.
	Inspect(ctx context.Context, conn *pgx.Conn) (*Damage, error)
	// Removals returns what `walferry drop` removes of the source in Postgres, in order. It fails while a bridge holds the source.
	Removals(ctx context.Context, d Drop) ([]Removal, error)
}

// Owner is the part of a Source that recognizes its stored values.
type Owner interface {
	// Owns reports whether the stored values prove that this source has written them. It fails with a *ForeignError if a source of its kind
	// has written them for another database. Read values first.
	Owns(ctx context.Context, conn *pgx.Conn, values state.Values) (bool, error)
}

// Traits are the differences between sources that decide how Postgres is used.
type Traits struct {
	Pooled      bool // connections may pass a pooler in transaction mode
	ReadsTables bool // events are the present rows of the tables, and not changes in the WAL
}

// ForeignError says why stored values are not those of a source. The reason calls them "they".
type ForeignError struct{ Reason string }

func (e *ForeignError) Error() string { return e.Reason }

// Hold is one period in which a client has a source. If a client takes the source again, that is another Hold.
type Hold struct {
	Holder string // describes the client
	Turn   string // tells its Holds apart
}

// Moment is a point in the life of a database.
type Moment struct {
	Snapshot string    // a result of pg_current_snapshot()
	LSN      event.LSN // all transactions that it sees committed before this
}

// Wait says how a command waits for the running bridge.
type Wait struct {
	Command  string // the subcommand that waits, for messages
	Timeout  time.Duration
	Say      func(string)            // if not nil, it is told when no bridge runs, or when the bridge is slow
	Progress func(done, total int64) // if not nil, it gets KiB of confirmed WAL
	// Comparing, if not nil, gets the progress of a comparison with the totals: see audit.Options.Progress.
	Comparing func(stage string, done, total int64)
	// WhileFree, if not nil, is called repeatedly while no bridge holds the source. Its error ends the wait.
	WhileFree func() error
	// DespiteGaps lets Source.AwaitProof succeed although an accepted gap is open. It is for the commands that close it.
	DespiteGaps bool
}

// remindAfter is how long a command waits silently for a running bridge.
const remindAfter = 10 * time.Second

// Reminder returns a function to call regularly while the bridge runs. It says once what the command waits for.
func (w Wait) Reminder() func() {
	began := time.Now()
	said := w.Say == nil
	return func() {
		if !said && time.Since(began) >= remindAfter {
			said = true
			w.Say(fmt.Sprintf("%s waits up to %s until the bridge has delivered the present rows; `walferry status` says why it is behind", w.Command, w.Timeout))
		}
	}
}
