package poll

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// Look describes the tables, and returns the Record and the values of the Store. It fails if that is not the progress of these tables any more.
func (d *Database) Look(ctx context.Context, conn *pgx.Conn) (r Record, values state.Values, err error) {
	if values, err = d.Values(ctx); err != nil {
		return r, nil, err
	}
	if r, err = d.Read(ctx, conn); err != nil {
		return r, values, err
	}
	if err := r.Ended(); err != nil {
		return r, values, err
	}
	for i := range d.Tables {
		if err := d.Tables[i].refresh(ctx, conn); err != nil {
			return r, values, err
		}
		if err := d.Tables[i].checkWhere(ctx, conn); err != nil {
			return r, values, err
		}
	}
	err = d.Check(ctx, conn, &r, values)
	return r, values, err
}

// Verify implements source.Source. The moment has no LSN.
func (d *Database) Verify(ctx context.Context, conn *pgx.Conn) (m source.Moment, _ state.Values, _ error) {
	_, values, err := d.Look(ctx, conn)
	if err == nil {
		err = conn.QueryRow(ctx, "select pg_current_snapshot()::text").Scan(&m.Snapshot)
	}
	return m, values, err
}

// Hold implements source.Source.
func (d *Database) Hold(ctx context.Context, conn *pgx.Conn) (source.Hold, error) {
	r, err := d.Read(ctx, conn)
	if !r.Held {
		return source.Hold{}, err
	}
	return source.Hold{Holder: r.Holder, Turn: fmt.Sprint(r.Epoch)}, err
}

// Await implements source.Source.
func (d *Database) Await(ctx context.Context, conn *pgx.Conn, m source.Moment, w source.Wait) error {
	r, _, err := d.Look(ctx, conn)
	for deadline, said := time.Now().Add(w.Timeout), false; err == nil; {
		var behind *Table
		if behind, err = d.behind(ctx, conn, r.Progress, m.Snapshot); behind == nil {
			return err
		}
		switch late := time.Now().After(deadline); {
		case late && r.Held:
			return hint.Errorf("if `walferry status` says that it lags, wait until it has caught up, or raise --timeout",
				"table %s still has rows that are not delivered after %s", behind.SQLName(), w.Timeout)
		case late:
			return hint.Errorf("start `walferry run`, then run `walferry "+w.Command+"` again. If it is running, `walferry status` says why it has halted",
				"table %s has rows that are not delivered, and nobody polls it", behind.SQLName())
		case !r.Held && !said && w.Say != nil:
			said = true
			w.Say(fmt.Sprintf("nobody polls table %s: start `walferry run`. %s waits for it up to %s", behind.SQLName(), w.Command, w.Timeout))
		}
		if err = sleep(ctx, awaitEvery, nil); err == nil {
			r, err = d.Read(ctx, conn)
		}
	}
	return err
}

// behind returns a table with a pending row that a snapshot may see, or nil.
func (d *Database) behind(ctx context.Context, conn *pgx.Conn, p Progress, snapshot string) (*Table, error) {
	d.follow(p)
	_, next, _ := table.SnapshotLimits(snapshot)
	for i := range d.Tables {
		t := &d.Tables[i]
		seen := fmt.Sprintf("%s < %d", xmin(), next)
		if !t.Progress.Marks() {
			seen = t.visible(literal(snapshot))
		}
		place := p[t.Name()]
		rows, err := t.query(ctx, conn, localZone, fmt.Sprintf("select from %s where %s and %s limit 1", t.from(), t.Pending(place.simplified(t.Parts)), seen))
		if err != nil {
			return nil, t.explain(conn, err)
		}
		if len(rows) > 0 {
			return t, nil
		}
	}
	return nil, nil
}
