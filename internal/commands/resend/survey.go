// Package resend reads outbox rows, sends those that may be missing, and records the result for both proofs of
// delivery.
//
// A Sender publishes the rows of every repair, recovery and backfill. Proved.Record stores what a repair or Settle has
// proved; a recovery stores its result with its checkpoint instead. A Survey puts the steps together for a repair that
// does not read the broker.
package resend

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Options say which database is surveyed.
type Options struct {
	DB       database.DB
	Command  string                                // the subcommand, for messages
	Timeout  time.Duration                         // limits each wait for the bridge, the broker or another command
	Say      func(string)                          // gets each line for the user that is not part of the result
	Progress func(stage string, done, total int64) // may be nil

	// DespiteGaps lets Open succeed although an accepted gap is open.
	DespiteGaps bool
}

func (o *Options) wait() source.Wait {
	return source.Wait{Command: o.Command, Timeout: o.Timeout, Say: o.Say}
}

// Survey is a snapshot of the outbox tables, with all that is recorded about their rows. A database has only one Survey
// at a time. Call Plan, Send and Record, in this order. If the process is killed before Record, the next Survey chooses
// the same rows.
type Survey struct {
	o Options

	// frame has the snapshot, so that Plan and Send see the same rows. Record closes that.
	frame *Frame

	// queries select all rows, with one query for each outbox table.
	queries []table.Query

	// planned has the rows that Plan has chosen for Send.
	planned table.Places

	// alone says that the bridge is stopped, because only one process can write to the destination. The snapshot may
	// then have rows that the bridge has yet to send. Otherwise the bridge has passed all of its rows.
	alone bool

	// totals says which periods have unsent rows. It is zero without an audit, and has only stored alarms if alone is
	// true.
	totals Totals

	// The remaining fields collect what Record stores.

	// settlement says that the rows of the snapshot are accounted for. Plan adds the exceptions.
	settlement *delivery.Settlement

	// findings has the rows that Plan and Send have accounted for, to correct the totals. It is nil without an audit.
	findings *audit.Findings

	// partial says that Plan has found a row that may be missing, and that the Selection does not choose.
	partial bool
}

// Open takes a snapshot, and waits until the bridge has passed it. So no row overtakes a row that the bridge has yet to
// send.
func Open(ctx context.Context, o Options) (_ *Survey, err error) {
	if o.DB, err = WithTotals(ctx, o.DB); err != nil {
		return nil, err
	}
	frame, err := OpenFrame(ctx, o.DB, Publishing)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			frame.Close(ctx)
		}
	}()
	o.DB = frame.DB
	s := &Survey{o: o, frame: frame}
	if s.alone, err = Alone(ctx, s.o.DB, frame.Conn); err != nil {
		return nil, err
	}
	proof, err := s.prove(ctx)
	if err != nil {
		return nil, err
	}
	if err := frame.OpenEvidence(ctx, proof); err != nil {
		return nil, err
	}
	s.settlement = frame.NewSettlement(frame.Snapshot.XIDs)
	WarnOfIgnored(ctx, s.frame.Evidence, o.Say)
	s.queries = s.frame.Evidence.Classify(s.frame.Tables.FitQueries())
	if _, err := s.frame.Evidence.AwaitUpdates(ctx, s.o.DB, o.Say); err != nil {
		return nil, err
	}
	s.findings = database.NewFindings(s.o.DB)
	s.totals, err = s.readTotals(ctx, proof.Values)
	return s, err
}

// WarnOfIgnored names the rows of topics that are no longer ignored, which need a replay.
func WarnOfIgnored(ctx context.Context, evidence *delivery.Evidence, say func(string)) {
	if found := evidence.Former.Report(ctx); found != nil {
		say("warning: " + found.Reason + ". A repair publishes them only if a topic shows that they are missing, and does not release them: " + found.Hint)
	}
}

// Alone reports whether the bridge is stopped so that a command can publish. Nothing can be compared with the totals
// then.
func Alone(ctx context.Context, db database.DB, conn *pgx.Conn) (bool, error) {
	if !db.Broker.Traits().OneWriter {
		return false, nil
	}
	hold, err := db.Source().Hold(ctx, conn)
	return hold.Holder == "", err
}

// prove returns the proof of delivery, after it has waited for a running bridge. It fails if the source has a gap.
func (s *Survey) prove(ctx context.Context) (source.Proof, error) {
	if !s.alone {
		w := s.o.wait()
		w.DespiteGaps = s.o.DespiteGaps
		_, proof, err := s.o.DB.Source().AwaitProof(ctx, s.frame.Conn, w, true)
		return proof, err
	}
	if _, _, err := s.o.DB.Source().Verify(ctx, s.frame.Conn); err != nil {
		return source.Proof{}, err
	}
	return s.o.DB.Source().Proof(ctx)
}

// readTotals compares the tables with their totals, and tries to identify the unsent rows.
func (s *Survey) readTotals(ctx context.Context, values state.Values) (Totals, error) {
	if !s.o.DB.Database.Audit {
		return Totals{}, nil
	}
	if s.alone {
		return Stored(s.o.DB, values), nil
	}
	totals, err := Compare(ctx, s.o.DB, s.frame.Conn, s.o.wait(), audit.Always())
	if err != nil {
		return Totals{}, err
	}
	return totals, totals.Search(ctx, s.frame.Snapshot, s.queries, s.frame.Evidence)
}

// Skipped returns the error that reports the unfit matches, which the Survey does not read, or nil.
func (s *Survey) Skipped() error { return s.frame.Tables.Skipped() }

// Unlocked calls ask while no outbox table is locked: see table.Snapshot.Unlocked.
func (s *Survey) Unlocked(ctx context.Context, ask func() error) error {
	return s.frame.Snapshot.Unlocked(ctx, s.queries, ask)
}

// Close releases the snapshot and the lock.
func (s *Survey) Close(ctx context.Context) { s.frame.Close(ctx) }

// Record stores that the rows are accounted for. It returns the new result of the audit, or nil.
func (s *Survey) Record(ctx context.Context) (*audit.Report, error) {
	if err := s.frame.Snapshot.Err(); err != nil {
		return nil, err
	}
	s.frame.CloseSnapshot(ctx)
	p := Proved{Streak: s.frame.Streak, MustCount: true}
	// A partial repair stores no settlement. The rows that it owes would count as lost, and the totals could no longer
	// release them.
	if !s.partial {
		p.Settlement = s.settlement
	}
	switch {
	case s.findings == nil:
	case s.alone:
		p.Correct = func(ctx context.Context, a *audit.Audit) error { return a.Excuse(ctx, s.findings) }
	default:
		p.Correct = func(ctx context.Context, a *audit.Audit) error { return a.Correct(ctx, s.findings) }
	}
	return p.Record(ctx, s.o.DB, s.frame.Conn, s.o.wait())
}
