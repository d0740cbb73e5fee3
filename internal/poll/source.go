package poll

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
)

// Source answers what commands ask about a polled database. It implements source.Source.
type Source struct {
	of database.DB
	db *Database
}

// NewSource returns the source of db, which has source: poll. It connects to nothing.
func NewSource(db database.DB) Source { return Source{db, New(db)} }

// Verify implements source.Source. The moment has no LSN.
func (s Source) Verify(ctx context.Context, conn *pgx.Conn) (m source.Moment, _ state.Values, _ error) {
	_, values, err := s.db.Look(ctx, conn)
	if err == nil {
		err = conn.QueryRow(ctx, "select pg_current_snapshot()::text").Scan(&m.Snapshot)
	}
	return m, values, err
}

// Hold implements source.Source.
func (s Source) Hold(ctx context.Context, conn *pgx.Conn) (source.Hold, error) {
	r, err := s.db.Entry.Read(ctx, conn)
	if !r.Held {
		return source.Hold{}, err
	}
	return source.Hold{Holder: r.Holder, Turn: fmt.Sprint(r.Epoch)}, err
}

// Await implements source.Source.
func (s Source) Await(ctx context.Context, conn *pgx.Conn, m source.Moment, w source.Wait) error {
	r, _, err := s.db.Look(ctx, conn)
	remind := w.Reminder()
	for deadline, said := time.Now().Add(w.Timeout), false; err == nil; {
		var behind *Table
		behind, err = s.db.behind(ctx, conn, r.Places, m.Snapshot)
		if behind == nil {
			return err
		}
		if !r.Held && w.WhileFree != nil {
			if err := w.WhileFree(); err != nil {
				return err
			}
		}
		switch late := time.Now().After(deadline); {
		case late && r.Held:
			return hint.Errorf("if `walferry status` says that it lags, wait until it has caught up, or raise --timeout",
				"table %s still has rows that are not delivered after %s", behind.SQLName(), w.Timeout)
		case late:
			return hint.Errorf("start `walferry run`, then run `walferry "+w.Command+"` again. If it is running, `walferry status` says why it has halted",
				"table %s has rows that are not delivered, and nobody polls it", behind.SQLName())
		case r.Held:
			remind()
		case !said && w.Say != nil:
			said = true
			w.Say(fmt.Sprintf("nobody polls table %s: start `walferry run`. %s waits for it up to %s", behind.SQLName(), w.Command, w.Timeout))
		}
		if err = sleep(ctx, awaitEvery, nil); err == nil {
			r, err = s.db.Entry.Read(ctx, conn)
		}
	}
	return err
}

// RowUse implements source.Source.
func (Source) RowUse(t *config.Outbox) (order string, progress config.ProgressOptions) {
	return cmp.Or(t.OrderColumn, t.Columns[decode.RoleID]), t.Progress
}
