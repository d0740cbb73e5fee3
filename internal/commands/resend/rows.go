package resend

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/compaction"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/table"
)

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
