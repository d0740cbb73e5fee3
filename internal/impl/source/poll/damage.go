package poll

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// ErrNoTrigger is the cause of an error if a table lacks the trigger that progress by snapshot needs.
var ErrNoTrigger = errors.New("the trigger is missing")

// replaced returns the tables that are gone, or whose stored progress is that of another table or cluster.
func (d *Database) replaced(ctx context.Context, conn *pgx.Conn, r *Record) (tables []*Table, err error) {
	for i := range d.Tables {
		if _, err := d.Tables[i].Describe(ctx, conn); err != nil {
			return nil, err
		}
	}
	d.follow(r.Places)
	for i := range d.Tables {
		t := &d.Tables[i]
		if p := r.Places[t.Name()]; p.Polled && !t.is(p) {
			tables = append(tables, t)
		}
	}
	return tables, nil
}

// AnyReplaced reports whether a table that was polled is gone, restored or replaced.
func (d *Database) AnyReplaced(ctx context.Context, conn *pgx.Conn) (bool, error) {
	r, err := d.Entry.Read(ctx, conn)
	if err != nil {
		return false, err
	}
	tables, err := d.replaced(ctx, conn, &r)
	return len(tables) > 0, err
}

// ForgetReplaced deletes the progress of such tables, so that SkipOlder takes them for new ones.
func (d *Database) ForgetReplaced(ctx context.Context, conn *pgx.Conn) error {
	lease, err := d.Seize(ctx, conn, "walferry repair")
	if err != nil {
		return err
	}
	defer func() { _ = lease.Release(ctx, conn) }() // else it expires
	tables, err := d.replaced(ctx, conn, &lease.Record)
	if err != nil {
		return err
	}
	for _, t := range tables {
		delete(lease.Places, t.Name())
	}
	return lease.Save(ctx, conn)
}

// Preview counts the rows that polling publishes once a repair has accepted the gap. It also names the tables that have progress of their own.
func (d *Database) Preview(ctx context.Context, conn *pgx.Conn) (pending source.RowCount, recorded []string, err error) {
	r, err := d.Entry.Read(ctx, conn)
	if err != nil && !errors.Is(err, ErrNotSetUp) {
		return 0, nil, err
	}
	if _, err := d.replaced(ctx, conn, &r); err != nil {
		return 0, nil, err
	}
	for i := range d.Tables {
		t := &d.Tables[i]
		if t.OID == 0 { // it does not exist
			continue
		}
		p := r.Places[t.Name()]
		condition := t.At(p).Pending()
		if t.At(p).moved() {
			condition = t.pendingAfterMove(p)
		}
		n, err := t.count(ctx, conn, "", condition)
		if err != nil {
			return 0, nil, err
		}
		pending += n
		if p.Polled && t.is(p) {
			recorded = append(recorded, t.Name())
		}
	}
	return pending, recorded, nil
}

// IsMissing reports whether err says that the progress, a table or its trigger does not exist.
func IsMissing(err error) bool {
	return match.Is(ErrNotSetUp, replication.ErrNoTable, ErrNoTrigger)(err)
}

// Inspect implements source.Source.
func (s Source) Inspect(ctx context.Context, conn *pgx.Conn) (*source.Damage, error) {
	_, values, cause := s.Verify(ctx, conn)
	gap, isGap := errors.AsType[*GapError](cause)
	repairable := IsMissing(cause) || (isGap && !gap.Configured)
	if !repairable {
		return nil, cause
	}
	d := &source.Damage{Cause: cause, Kind: guard.Gone, Unbounded: true}
	if errors.Is(cause, ErrNotSetUp) {
		if state.ProgressCopyKey.In(values, s.of.CheckpointKey()) == nil {
			d.Kind = guard.NeverSetUp
		}
		return d, nil
	}
	replaced, err := New(s.of).AnyReplaced(ctx, conn)
	if err != nil {
		return nil, err
	}
	d.Unbounded = replaced
	switch {
	case isGap:
		d.Kind = guard.Gap
	case !replaced:
		d.Kind = guard.Incomplete
	}
	return database.NoteMigration(ctx, s.of, conn, d), nil
}
