package poll

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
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

// explainMissing corrects the advice about a missing object, which is meant for a new deployment. `walferry init` does not close a gap.
func (d *Database) explainMissing(ctx context.Context, err error) error {
	missing, ok := errors.AsType[*hint.Error](err)
	if !ok || d.Store == nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	lost := false
	lacksTable := errors.Is(err, replication.ErrNoTable)
	switch {
	case errors.Is(err, ErrNotSetUp):
		values, _ := d.Values(ctx) // without an answer, the advice stays
		lost = state.WitnessKey.In(values, d.Key) != nil
	case lacksTable, errors.Is(err, ErrNoTrigger):
		if conn, failed := d.Connect(ctx); failed == nil {
			defer closeConn(ctx, conn)
			lost, _ = d.AnyReplaced(ctx, conn)
		}
	}
	if !lost {
		return err
	}
	return &hint.Error{Reason: err.Error(), Hint: source.HowToRestore(lacksTable), Err: missing.Err}
}
