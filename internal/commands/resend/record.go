package resend

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/source"
)

// Proved is what a command has found out about the rows, in the terms of both proofs.
type Proved struct {
	// Settlement says which rows are accounted for. If it is nil, no settlement is stored.
	Settlement *delivery.Settlement

	// Streak is the streak by which the command has judged the rows. The Settlement extends only this streak.
	Streak *delivery.Streak

	// MustCount makes it an error if the stored Settlement has no effect, because the bridge has ended the Streak
	// meanwhile, or does not follow a table yet.
	MustCount bool

	// Refutes says that a row is missing which counted as delivered. Other readers may have been told that they can
	// delete the row, so Record withdraws the releases.
	Refutes bool

	// Correct corrects and saves the totals. If it is nil, the totals stay as they are.
	Correct func(context.Context, *audit.Audit) error
}

// Record stores the settlement and corrects the totals. If one of the two fails, it still tries the other. It returns
// the new result of the audit, or nil. conn has walferry's role.
func (p Proved) Record(ctx context.Context, db database.DB, conn *pgx.Conn, w source.Wait) (report *audit.Report, err error) {
	if err := ignored.Note(ctx, db); err != nil {
		return nil, err
	}
	if p.Settlement != nil {
		if failed := p.save(ctx, db, conn); failed != nil {
			err = fmt.Errorf("`walferry prune` does not learn of this result: %w", failed)
		}
	}
	if p.Refutes {
		err = errors.Join(err, readers.Withdraw(ctx, conn, &db.Database))
	}
	if p.Correct == nil {
		return nil, err
	}
	failed := audit.With(ctx, database.AuditOptions(db, conn, w), func(ctx context.Context, a *audit.Audit) error {
		defer func() { report = a.Report() }()
		return p.Correct(ctx, a)
	})
	if failed != nil {
		err = errors.Join(err, fmt.Errorf("the audit does not learn of this result: %w", failed))
	}
	return report, err
}

func (p Proved) save(ctx context.Context, db database.DB, conn *pgx.Conn) error {
	for name, m := range db.Matches {
		owesNothing := len(p.Settlement.Owed[name]) == 0
		switch {
		case m.Unfit != nil && !m.Empty(ctx, conn):
			p.Settlement.Skip(name, p.Streak)
		case m.Unfit != nil, owesNothing && m.Dropped(ctx, conn): // another table may take the name
			delete(p.Settlement.Owed, name)
		}
	}
	if err := p.Settlement.Save(ctx, db, p.Streak); err != nil {
		return err
	}
	if !p.MustCount {
		return nil
	}
	proof, err := db.Source().Proof(ctx)
	if err = cmp.Or(err, proof.Err()); err != nil {
		return err
	}
	return p.Settlement.CheckCounts(delivery.StreakOf(db, proof))
}

// Settle records a person's declaration that all rows so far were delivered, or need not be. Open dead letters stay
// open. It fails if a gap is open that the person has not named, because a repair would no longer find its rows. Its
// errors are *bridge.Error.
func Settle(ctx context.Context, o Options, gaps ...string) error {
	o.Command = "settle"
	return bridge.Explain(o.DB.Database.Name, settle(ctx, o, gaps))
}

func settle(ctx context.Context, o Options, gaps []string) error {
	frame, err := OpenFrame(ctx, o.DB, Declaring)
	if err != nil {
		return err
	}
	defer frame.Close(ctx)
	o.DB = frame.DB
	w := o.wait()
	w.DespiteGaps = len(gaps) > 0
	now, proof, err := o.DB.Source().AwaitProof(ctx, frame.Conn, w, true)
	if err = cmp.Or(err, proof.Err(), source.CheckGaps(proof.Values, o.DB.CheckpointKey(), gaps...)); err != nil {
		return err
	}
	if err := frame.Prove(ctx, proof); err != nil {
		return err
	}
	p := Proved{Settlement: frame.NewSettlement(now.Snapshot), Streak: frame.Streak}
	p.MustCount = len(gaps) > 0
	p.Settlement.Assumed = p.Settlement.Checked
	if p.Settlement.Holders, err = assumedHolders(ctx, frame); err != nil {
		return err
	}
	if Audited(o.DB, proof.Values) {
		p.Correct = func(ctx context.Context, a *audit.Audit) error { return a.Settle(ctx) }
	}
	w.Comparing = o.Progress
	if _, err := p.Record(ctx, o.DB, frame.Conn, w); err != nil {
		return err
	}
	settled := len(o.DB.Database.Outbox) - len(frame.Tables.Unfit())
	done := plural.Sprintf("the rows of %d table{|s} count as delivered up to transaction %d, except for dead letters", settled, p.Settlement.Checked)
	if skipped := frame.Tables.Skipped(); skipped != nil { // the remaining steps would apply to all tables
		o.Say(done + ", and for rows that were left out or ignored")
		return skipped
	}
	if err := p.Streak.SettleLeftOutRows(ctx, o.DB); err != nil {
		return err
	}
	if err := ignored.FormerIn(o.DB, proof.Values).Settle(ctx); err != nil {
		return err
	}
	o.Say(done)
	return nil
}

// assumedHolders is delivery.AssumedHolders, in a snapshot that lasts only for this. Only Kafka has holders.
func assumedHolders(ctx context.Context, frame *Frame) (delivery.Holders, error) {
	db := frame.DB // the snapshot may see tables that the settlement lacks
	if !db.Sink.IsKafka() {
		return nil, nil
	}
	snapshot, tables, err := frame.openTables(ctx, &db)
	if err != nil {
		return nil, err
	}
	defer snapshot.Close(ctx)
	return delivery.AssumedHolders(ctx, db, snapshot, tables, frame.Streak)
}
