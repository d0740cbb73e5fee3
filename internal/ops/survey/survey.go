// Package survey reads outbox rows, sends those that may be missing, and records the result for both proofs of delivery.
//
// A Sender publishes the rows of every repair, recovery and backfill. Proved.Record stores what a repair or Settle has proved; a recovery stores its
// result with its checkpoint instead. A Survey puts the steps together for a repair that does not read the broker.
package survey

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/publish"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/ops"
	"github.com/walferry/walferry/internal/proof/audit"
	"github.com/walferry/walferry/internal/proof/table"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// Options say which database is surveyed.
type Options struct {
	database.DB
	Command  string                                // the subcommand, for messages
	Timeout  time.Duration                         // limits each wait for the bridge, the broker or another command
	Say      func(string)                          // gets each line for the user that is not part of the result
	Progress func(stage string, done, total int64) // may be nil
}

func (o *Options) wait() source.Wait {
	return source.Wait{Command: o.Command, Timeout: o.Timeout, Say: o.Say}
}

// Survey is a snapshot of the outbox tables, with all that is recorded about their rows. Only one exists for a database at a time.
// Call Plan, Send and Record, in this order. If it is killed before Record, the next Survey chooses the same rows.
type Survey struct {
	o          Options
	conn, lock *pgx.Conn
	snapshot   *table.Snapshot
	queries    []table.Query
	alone      bool // the bridge is stopped, because only one process can publish

	streak *delivery.Streak
	book   *delivery.Book
	totals Totals

	settlement *delivery.Settlement
	findings   *audit.Findings // nil without totals
	partial    bool            // the Selection leaves out rows that may be missing
}

// Open takes a snapshot, and waits until the bridge has passed it. So no row overtakes one that the bridge has yet to send.
func Open(ctx context.Context, o Options) (_ *Survey, err error) {
	if o.DB, err = WithTotals(ctx, o.DB); err != nil {
		return nil, err
	}
	s := &Survey{o: o}
	defer func() {
		if err != nil {
			s.Close(ctx)
		}
	}()
	if s.conn, err = o.ConnectSQL(ctx); err != nil {
		return nil, err
	}
	if s.lock, err = ops.LockApart(ctx, o.DB); err != nil {
		return nil, err
	}
	lost, err := delivery.LostTopics(ctx, o.DB)
	if err != nil {
		return nil, err
	}
	if s.snapshot, err = s.o.OpenTables(ctx); err != nil {
		return nil, err
	}
	if s.alone, err = Alone(ctx, s.o.DB, s.conn); err != nil {
		return nil, err
	}
	proof, err := s.prove(ctx)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return nil, err
	}
	expired, err := state.Expired(ctx, o.Letters)
	if err != nil {
		return nil, err
	}
	s.settlement = delivery.NewSettlement(s.o.DB, s.snapshot.XIDs, expired)
	s.settlement.Lost = lost
	s.streak = delivery.StreakOf(s.o.DB, proof)
	if s.book, err = delivery.Open(ctx, s.o.DB, s.streak); err != nil {
		return nil, err
	}
	WarnOfIgnored(ctx, s.book, o.Say)
	s.queries = s.book.Classify(s.o.Queries())
	if _, err := s.book.AwaitUpdates(ctx, s.o.DB, o.Say); err != nil {
		return nil, err
	}
	return s, s.readTotals(ctx, proof.Values)
}

// WarnOfIgnored names the rows of topics that are no longer ignored, which need a replay.
func WarnOfIgnored(ctx context.Context, book *delivery.Book, say func(string)) {
	if found := book.Former.Report(ctx); found != nil {
		say("warning: " + found.Reason + ". A repair publishes them only if a topic shows that they are missing, and does not release them: " + found.Hint)
	}
}

// Alone reports whether the bridge is stopped so that a command can publish. Nothing can be compared with the totals then.
func Alone(ctx context.Context, db database.DB, conn *pgx.Conn) (bool, error) {
	if !db.Broker.Traits().OneWriter {
		return false, nil
	}
	hold, err := db.Source().Hold(ctx, conn)
	return hold.Holder == "", err
}

func (s *Survey) prove(ctx context.Context) (source.Proof, error) {
	if !s.alone {
		_, proof, err := s.o.Source().AwaitProof(ctx, s.conn, s.o.wait(), true)
		return proof, err
	}
	if _, _, err := s.o.Source().Verify(ctx, s.conn); err != nil {
		return source.Proof{}, err
	}
	return s.o.Source().Proof(ctx)
}

func (s *Survey) readTotals(ctx context.Context, values state.Values) (err error) {
	if s.findings = database.NewFindings(s.o.DB); s.findings == nil {
		return nil
	}
	if s.alone {
		s.totals = Stored(s.o.DB, values)
		return nil
	}
	s.totals, err = Compare(ctx, s.o.DB, s.conn, s.o.wait(), audit.Always())
	if err != nil {
		return err
	}
	return s.totals.Search(ctx, s.snapshot, s.queries, s.book)
}

// Close releases the snapshot and the lock.
func (s *Survey) Close(ctx context.Context) {
	ctx = context.WithoutCancel(ctx)
	s.closeSnapshot(ctx)
	if s.book != nil {
		s.book.Close()
	}
	for _, conn := range []*pgx.Conn{s.conn, s.lock} {
		if conn != nil {
			_ = conn.Close(ctx) // it has written nothing
		}
	}
}

func (s *Survey) closeSnapshot(ctx context.Context) {
	if s.snapshot != nil {
		s.snapshot.Close(ctx)
		s.snapshot = nil
	}
}

// each visits all rows with their facts.
func (s *Survey) each(ctx context.Context, visit func(*table.Row, *table.RowError, delivery.Facts) error) error {
	return s.snapshot.ReadAll(ctx, s.queries, func(row *table.Row, broken *table.RowError) error {
		facts, err := s.book.Facts(row, delivery.Findings{Totals: s.totals.PeriodStates, Passed: !s.alone})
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

// A Selection chooses among the rows that may be missing.
type Selection func(delivery.Facts) bool

// All is the Selection of all rows that may be missing.
func All(delivery.Facts) bool { return true }

// InAlarm is the Selection of the periods that have unsent rows.
func InAlarm(f delivery.Facts) bool { return f.Period.Holds() }

// Plan counts the rows that Send would publish, and notes the others that are not accounted for.
func (s *Survey) Plan(ctx context.Context, chosen Selection) (Plan, error) {
	plan := Plan{Gone: s.totals.Gone()}
	unsent := s.totals.PeriodStates.Unsent()
	var read int64
	err := s.each(ctx, func(row *table.Row, _ *table.RowError, f delivery.Facts) error {
		read++
		s.progress("rows read", read, 0)
		if f.State == delivery.Waiting && !f.NotSent { // the bridge is stopped
			s.settlement.StopAt(row.XID)
		}
		missing := f.MayBeMissing()
		if missing && chosen(f) {
			plan.Rows++
			switch {
			case f.Row == audit.Surplus:
				plan.identified++
			case s.totals.PeriodStates.MayBeChanged(row):
				plan.Changed++
			}
			return nil
		}
		counted := f.State.Withheld() && f.State != delivery.LeftOut // the totals count a dead letter, and an ignored row, like an event
		if f.Period == audit.Surplus && (counted || f.Cleared()) {
			s.findings.See(row)
		}
		if f.Row == audit.Surplus { // it is one of the unsent rows, but is withheld
			unsent--
		}
		onlySettleReleases := row.Class != 0 && f.OnlySettleReleases() // polling has no other list of such rows
		if missing || onlySettleReleases {
			s.settlement.Owe(row.Table(), row.XID)
		}
		s.partial = s.partial || missing
		return nil
	})
	plan.Repeats = max(plan.Rows-max(unsent, plan.identified), 0)
	return plan, err
}

// CheckFree fails if the running bridge would keep Send from publishing.
func (s *Survey) CheckFree(plan Plan) error {
	if traits := s.o.Broker.Traits(); traits.OneWriter && !s.alone && plan.Rows > 0 {
		return hint.Errorf("stop `walferry run`, run `walferry repair` again, and then start it", "%d row{|s} may be missing, and only one process can write to %s",
			plan.Rows, traits.Name)
	}
	return nil
}

// Send publishes the rows of a Plan, and returns when they are acknowledged.
func (s *Survey) Send(ctx context.Context, chosen Selection, plan Plan) (publish.Counts, error) {
	if plan.Rows == 0 {
		return publish.Counts{}, nil
	}
	server, err := s.o.Source().ReadServer(ctx, s.conn)
	if err != nil {
		return publish.Counts{}, err
	}
	if err := s.lock.Ping(ctx); err != nil {
		return publish.Counts{}, fmt.Errorf("the connection that has the lock: %w", err)
	}
	db := s.o.DB
	lastValues := &delivery.LastValues{DB: db, Book: s.book, Say: s.o.Say}
	defer lastValues.Close()
	s.book.Keys.DoubtRows(s.queries)
	sender := Sender{
		DB: db, Server: server, Book: s.book, LastValues: lastValues, Late: true, Doubted: true, Timeout: s.o.Timeout,
		Sink: func(func(error)) broker.Config { return delivery.Noting(db, db.PublishingRows()) },
	}
	var done int64
	sent, err := sender.Send(ctx, func(ctx context.Context, out *publish.Command) error {
		return s.each(ctx, func(row *table.Row, broken *table.RowError, f delivery.Facts) error {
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

// Record stores that the rows are accounted for. It returns the new result of the audit, or nil.
func (s *Survey) Record(ctx context.Context) (*audit.Report, error) {
	s.closeSnapshot(ctx)
	p := Proved{Streak: s.streak, MustCount: true}
	if !s.partial { // rows that a settlement owes count as lost, and the totals could no longer release them
		p.Settlement = s.settlement
	}
	switch {
	case s.findings == nil:
	case s.alone:
		p.Correct = func(ctx context.Context, a *audit.Audit) error { return a.Excuse(ctx, s.findings) }
	default:
		p.Correct = func(ctx context.Context, a *audit.Audit) error { return a.Correct(ctx, s.findings) }
	}
	return p.Record(ctx, s.o.DB, s.conn, s.o.wait())
}
