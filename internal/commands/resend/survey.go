// Package resend reads outbox rows, sends those that may be missing, and records the result for both proofs of
// delivery.
//
// A Sender publishes the rows of every repair, recovery and backfill. Proved.Record stores what a repair or Settle has
// proved; a recovery stores its result with its checkpoint instead. A Survey puts the steps together for a repair that
// does not read the broker.
package resend

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish"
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

// A Selection chooses among the rows that may be missing.
type Selection func(delivery.Facts) bool

// All is the Selection of all rows that may be missing.
func All(delivery.Facts) bool { return true }

// InAlarm is the Selection of the periods that have unsent rows.
func InAlarm(f delivery.Facts) bool { return f.Period.Holds() }

// Plan counts the rows that Send would publish, and notes the others that are not accounted for.
func (s *Survey) Plan(ctx context.Context, chosen Selection) (Plan, error) {
	plan := Plan{Gone: s.totals.Gone(), Details: s.frame.Evidence.DescribeLoss()}
	unsent := s.totals.PeriodStates.Unsent() // at least so many of the published rows are no repeats
	var read int64
	err := s.each(ctx, table.Unsorted(s.queries), func(row *table.Row, _ *table.RowError, f delivery.Facts) error {
		read++
		s.progress("rows read", read, 0)
		if f.State == delivery.Waiting && !f.NotSent { // the stopped bridge will send this row
			s.settlement.StopAt(row.XID)
		}
		if f.MayBeMissing() && chosen(f) {
			plan.Rows++
			s.planned.Add(row.TableOID, row.Tuple)
			switch {
			case f.Row == audit.Surplus:
				plan.identified++
			case s.totals.PeriodStates.MayBeChanged(row):
				plan.Changed++
			}
			return nil
		}
		if f.Row == audit.Surplus { // the row is one of the unsent rows, but is withheld
			unsent--
		}
		s.noteUnpublished(row, f)
		return nil
	})
	plan.Repeats = max(plan.Rows-max(unsent, plan.identified), 0)
	return plan, err
}

// noteUnpublished tells both proofs of a row that Send will not publish.
func (s *Survey) noteUnpublished(row *table.Row, f delivery.Facts) {
	// An alarm ends only if all rows of its period are accounted for. The totals count a dead letter or an ignored row
	// like a delivered event.
	withheldAndCounted := f.State.Withheld() && f.State != delivery.LeftOut
	accountedFor := withheldAndCounted || f.Cleared()
	if f.Period == audit.Surplus && accountedFor {
		s.findings.See(row)
	}

	// Polling has no list of the rows that it has left out. So the settlement must owe them, or it would release them.
	leftOutByPolling := row.Class != 0 && f.OnlySettleReleases()
	notChosen := f.MayBeMissing()
	if notChosen || leftOutByPolling {
		s.settlement.Owe(row.Table(), row.XID)
	}
	if notChosen {
		s.partial = true
	}
}

// CheckFree fails if the running bridge would keep Send from publishing.
func (s *Survey) CheckFree(plan Plan) error {
	traits := s.o.DB.Broker.Traits()
	bridgeIsTheWriter := traits.OneWriter && !s.alone
	if bridgeIsTheWriter && plan.Rows > 0 {
		return hint.Errorf("stop `walferry run`, run `walferry repair` again, and then start it",
			"%d row{|s} may be missing, and only one process can write to %s", plan.Rows, traits.Name)
	}
	return nil
}

// Send publishes the rows of a Plan, and returns when they are acknowledged.
func (s *Survey) Send(ctx context.Context, chosen Selection, plan Plan) (publish.Counts, error) {
	if plan.Rows == 0 {
		return publish.Counts{}, nil
	}
	if err := s.frame.Conn.Ping(ctx); err != nil { // Record needs it, and a question may have taken long
		return publish.Counts{}, fmt.Errorf("the connection that records the result: %w", err)
	}
	if err := s.frame.CheckLock(ctx); err != nil {
		return publish.Counts{}, err
	}
	db := s.o.DB
	lastValues := &compaction.LastValues{DB: db, Evidence: s.frame.Evidence, Say: s.o.Say}
	defer lastValues.Close()
	s.frame.Evidence.Keys.DoubtRows(s.queries)
	sender := Sender{
		DB:         db,
		Server:     s.frame.Server,
		Evidence:   s.frame.Evidence,
		LastValues: lastValues,
		Late:       true,
		Doubted:    true,
		Timeout:    s.o.Timeout,
		Sink:       func(func(error)) broker.Config { return delivery.Noting(db, db.PublishingRows()) },
	}
	var done int64
	sent, err := sender.Send(ctx, func(ctx context.Context, out *publish.Command) error {
		return s.each(ctx, s.planned.Narrow(s.queries), func(row *table.Row, broken *table.RowError, f delivery.Facts) error {
			if !f.MayBeMissing() || !chosen(f) {
				return nil
			}
			s.findings.See(row)
			if f.Row == audit.Surplus {
				s.findings.Publish(row)
			}
			done++
			s.progress("rows sent", done, plan.Rows)
			_, err := out.Row(ctx, row, broken)
			return err
		})
	})
	return sent.Counts, err
}

// each visits the rows of the queries with their facts.
func (s *Survey) each(ctx context.Context, queries []table.Query, visit func(*table.Row, *table.RowError, delivery.Facts) error) error {
	return s.frame.Snapshot.ReadAll(ctx, queries, func(row *table.Row, broken *table.RowError) error {
		facts, err := s.frame.Evidence.Facts(row, delivery.Findings{Totals: s.totals.PeriodStates, Passed: !s.alone})
		if err != nil {
			return err
		}
		return visit(row, broken, facts)
	})
}

func (s *Survey) progress(stage string, done, total int64) {
	if s.o.Progress != nil {
		s.o.Progress(stage, done, total)
	}
}
