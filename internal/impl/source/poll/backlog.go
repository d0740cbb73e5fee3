package poll

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// Backlog returns the database's Record, and whether any row is not delivered. It needs no lease.
func (d *Database) Backlog(ctx context.Context, conn *pgx.Conn) (r Record, waits bool, err error) {
	if r, err = d.Entry.Read(ctx, conn); err != nil {
		return r, false, err
	}
	for i := range d.Tables {
		t := &d.Tables[i]
		if p := r.Places[t.Name()]; t.OID == 0 || !p.covers(t.Parts) {
			if err := t.refresh(ctx, conn); err != nil {
				return r, false, err
			}
		}
		d.follow(r.Places)
		// It advances nothing, so it needs no table.Lock: after a rewrite, the next look finds the rows.
		rows, err := run(ctx, conn, also(reading, toLocalZone, searchpath.OfRoleCall(conn))+"select "+t.At(r.Places[t.Name()]).anyPending())
		if err != nil {
			return r, false, t.explainRead(ctx, conn, err)
		}
		if isTrue(rows[0][0]) {
			return r, true, nil
		}
	}
	return r, false, nil
}

// Target implements source.Source.
func (s Source) Target() guard.Target {
	return guard.Target{
		Deployment: database.DeploymentOf(s.of), Connect: s.db.Connect, Patience: guard.Patience(max(s.db.Interval, s.db.Lease) + s.db.SaveEvery),
		Rows: func(ctx context.Context, conn *pgx.Conn) (*guard.Rows, error) {
			r, waits, err := s.db.Backlog(ctx, conn)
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
