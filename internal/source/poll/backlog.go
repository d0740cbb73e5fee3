package poll

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Backlog returns the database's Record, and whether any row is not delivered. It needs no lease.
func (d *Database) Backlog(ctx context.Context, conn *pgx.Conn) (r Record, waits bool, err error) {
	if r, err = d.Read(ctx, conn); err != nil {
		return r, false, err
	}
	for i := range d.Tables {
		t := &d.Tables[i]
		if t.OID == 0 {
			if err := t.refresh(ctx, conn); err != nil {
				return r, false, err
			}
		}
		d.follow(r.Progress)
		p := r.Progress[t.Name()]
		waiting := t.Pending(p)
		if !t.Progress.Marks() { // or else each look would read all that a running transaction has written
			waiting = t.window(p.Done, "pg_current_snapshot()") + " and " + waiting + " is true"
		}
		rows, err := run(ctx, conn, reading+"select exists (select from "+t.from()+" where "+waiting+")")
		if err != nil {
			return r, false, t.explainRead(ctx, conn, err)
		}
		if isTrue(rows[0][0]) {
			return r, true, nil
		}
	}
	return r, false, nil
}
