package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/table"
)

// asked ends Record.Holder while another process waits for the lease. The holder then stops in order, so that nothing is published twice.
const asked = ", asked to hand over"

// askEvery is shorter than the pauses of other instances, which may otherwise get the lease first.
const askEvery = 25 * time.Millisecond

// askedSQL returns an SQL condition: TakeOver has asked for the lease. Each write of the keeper evaluates it.
func (e Entry) askedSQL() string {
	return fmt.Sprintf("exists (select from walferry_poll.pollers where name = %s and strpos(holder, %s) > 0)", literal(e.Name), literal(asked))
}

// heed stops the poller in order if another process wants the lease.
func (k *keeper) heed(wanted bool) {
	if wanted {
		k.handsOver = true
		k.endReads()
	}
}

// Pass stores that all pending rows of a snapshot are delivered, in the tables whose progress is kept by snapshot. It writes to no outbox table.
func (l *Lease) Pass(ctx context.Context, conn *pgx.Conn, s *table.Snapshot) error {
	l.Places.forgetTotals() // they lack these rows, and polling may continue if the switch fails
	l.Writes++
	err := s.With(func(seen *pgx.Conn) error {
		for i := range l.db.Tables {
			t := &l.db.Tables[i]
			if t.Progress.Marks() {
				continue
			}
			p := l.Places[t.Name()]
			sql := fmt.Sprintf("select greatest(pg_catalog.max(%s), %d), %s from %s", column(t.order()), p.High, t.partsSQL(), t.from())
			p.Next, p.NextParts = s.XIDs, nil
			if err := searchpath.QueryRow(ctx, seen, sql).Scan(&p.High, &p.NextParts); err != nil {
				return t.explain(seen, err)
			}
			p.closeWindow()
			l.Places[t.Name()] = p
		}
		return nil
	})
	if err != nil {
		return err
	}
	return l.Save(ctx, conn)
}

// MarkPending is Pass for the other tables. It returns how many rows could not be marked, because they are locked.
func (l *Lease) MarkPending(ctx context.Context, conn *pgx.Conn, s *table.Snapshot) (unmarked int, err error) {
	l.Places.forgetTotals()
	err = s.With(func(seen *pgx.Conn) error {
		for i := range l.db.Tables {
			if t := &l.db.Tables[i]; t.Progress.Marks() {
				n, err := l.markSeen(ctx, conn, seen, t)
				unmarked += n
				if err != nil {
					return errors.New(marker{t}.describeFailure(err))
				}
			}
		}
		return nil
	})
	return unmarked, err
}

// markSeen marks the rows that are pending in the transaction of seen.
func (l *Lease) markSeen(ctx context.Context, conn, seen *pgx.Conn, t *Table) (unmarked int, err error) {
	if err := l.noteFirstMark(ctx, conn, t); err != nil {
		return 0, err
	}
	err = searchpath.Exec(ctx, seen, "declare pending no scroll cursor for select "+versionColumns+" from "+t.from()+" where "+t.unmarked("t."))
	for err == nil {
		var rows [][][]byte
		rows, err = run(ctx, seen, fmt.Sprintf("fetch %d from pending", l.db.Batch))
		if len(rows) == 0 {
			_, closed := run(ctx, seen, "close pending")
			return unmarked, cmp.Or(err, closed)
		}
		var ids []rowID
		for _, row := range rows {
			ids = append(ids, parseRowID(row))
		}
		if rows, err = run(ctx, conn, writing+l.saving(l.Places, l.Writes)+marker{t}.markSQL(conn, ids, "")); err == nil {
			var m marked
			m, err = parseMarked(rows)
			unmarked += len(m.Locked)
		}
	}
	return unmarked, err
}
