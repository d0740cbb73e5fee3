package poll

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/guard"
)

// Backlog returns the database's Record, and whether any row is not delivered. It needs no lease.
func (d *Database) Backlog(ctx context.Context, conn *pgx.Conn) (r Record, waits bool, err error) {
	if r, err = d.Read(ctx, conn); err != nil {
		return r, false, err
	}
	for i := range d.Tables {
		t := &d.Tables[i]
		if p := r.Progress[t.Name()]; t.OID == 0 || !p.covers(t.Parts) {
			if err := t.refresh(ctx, conn); err != nil {
				return r, false, err
			}
		}
		d.follow(r.Progress)
		rows, err := t.query(ctx, conn, localZone, "select "+t.anyPending(r.Progress[t.Name()]))
		if err != nil {
			return r, false, t.explainRead(ctx, conn, err)
		}
		if isTrue(rows[0][0]) {
			return r, true, nil
		}
	}
	return r, false, nil
}

// anyPending returns an SQL expression that is true if a row is Pending. It does not read what a long transaction has written so far.
// With one condition for both kinds of rows, Postgres would expect an early match, and read the whole index.
func (t *Table) anyPending(p Place) string {
	exists := func(condition string) string { return "exists (select from " + t.from() + " where " + condition + ")" }
	p = p.simplified(t.Parts)
	if t.Progress.Marks() || p.Done == "" || p.Parts != nil {
		return exists(t.Pending(p))
	}
	xmax, running := limits(p.Done)
	pending := " and " + t.Pending(p) + " is true" // which uses no index
	return exists(column(t.Progress.Column)+" >= "+xmax+pending) + " or " + exists(t.endedBy(running, "pg_current_snapshot()")+pending)
}

// Target implements source.Source.
func (d *Database) Target() guard.Target {
	return guard.Target{
		Connect: d.Connect, Patience: guard.Patience(max(d.Interval, d.Lease) + d.SaveEvery),
		Rows: func(ctx context.Context, conn *pgx.Conn) (*guard.Rows, error) {
			r, waits, err := d.Backlog(ctx, conn)
			if !r.Held {
				r.Holder = ""
			}
			if errors.Is(err, ErrLocked) {
				return &guard.Rows{Wait: true, Writes: r.Writes, Holder: r.Holder, Locked: err.Error()}, nil
			}
			return &guard.Rows{Wait: waits, Writes: r.Writes, Holder: r.Holder}, err
		},
	}
}
