//go:build speed

package services

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

// The statements of an inbox that is written by hand.
const (
	bareRemember    = "INSERT INTO inbox (consumer, id) VALUES ($1, $2) ON CONFLICT DO NOTHING"
	bareRememberAll = "INSERT INTO inbox (consumer, id) SELECT $1, unnest($2::text[]) ON CONFLICT DO NOTHING RETURNING id"
	effectOfAll     = "INSERT INTO effects SELECT $1, unnest($2::text[])"
)

func newEventIDs(n int) []string {
	ids := make([]string, n)
	for i := range ids {
		ids[i] = outbox.NewID().String()
	}
	return ids
}

// bareHandleBatch is HandleBatch by hand.
func (l *line) bareHandleBatch(ids []string) error {
	ctx := l.b.Context()
	return l.inPgx(func(tx pgx.Tx) error {
		rows, _ := tx.Query(ctx, bareRememberAll, "billing", ids)
		fresh, err := pgx.CollectRows(rows, pgx.RowTo[string])
		if err == nil && len(fresh) > 0 {
			_, err = tx.Exec(ctx, effectOfAll, "billing", fresh)
		}
		return err
	})
}

// handle handles an event with Handle or HandleSQL.
func (l *line) handle(id string) (err error) {
	ctx := l.b.Context()
	if l.conn != nil {
		_, err = box.Handle(ctx, l.conn, "billing", id, effectOf(ctx, "billing", id))
		return err
	}
	_, err = box.HandleSQL(ctx, l.pool, "billing", id, func(tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, effect, "billing", id)
		return err
	})
	return err
}

// seen remembers an event with Seen or SeenSQL.
func (l *line) seen(id string) error {
	if l.conn != nil {
		return l.inPgx(func(tx pgx.Tx) error {
			_, err := box.Seen(l.b.Context(), tx, "billing", id)
			return err
		})
	}
	return l.inSQL(func(tx *sql.Tx) error {
		_, err := box.SeenSQL(l.b.Context(), tx, "billing", id)
		return err
	})
}

// Each way to use the inbox, near and far. It never sees a payload.
func BenchmarkInboxPaths(b *testing.B) {
	const reset = "TRUNCATE inbox, effects"
	db := newDatabase(b, postgres("18"), "")
	newInbox(b, db)
	newID := func() string { return outbox.NewID().String() }
	remember := func(id string) bareStatement { return bareStatement{bareRemember, []any{"billing", id}} }
	for _, roundTrip := range []time.Duration{0, farAway} {
		run := func(path, driver string, bare, ours func(*line) error) {
			b.Run(fmt.Sprintf("%s/%s/%s", path, driver, roundTrip), func(b *testing.B) {
				l := db.line(b, driver, roundTrip)
				l.compare(reset, func() error { return bare(l) }, func() error { return ours(l) })
			})
		}
		for _, driver := range []string{"cache_statement", "stdlib", "pq"} {
			run("new", driver, func(l *line) error {
				id := newID()
				return l.commit(remember(id), bareStatement{effect, []any{"billing", id}})
			}, func(l *line) error { return l.handle(newID()) })
			old := newID()
			run("duplicate", driver,
				func(l *line) error { return l.commit(remember(old)) },
				func(l *line) error { return l.handle(old) })
			run("Seen", driver,
				func(l *line) error { return l.commit(remember(newID())) },
				func(l *line) error { return l.seen(newID()) })
		}
		old := newEventIDs(100)
		batches := func(path string, next func() []string) {
			run(path, "cache_statement", func(l *line) error { return l.bareHandleBatch(next()) }, func(l *line) error {
				ids := next()
				_, err := box.HandleBatch(l.b.Context(), l.conn, "billing", ids, func(tx pgx.Tx, _ []int) error {
					_, err := tx.Exec(l.b.Context(), effectOfAll, "billing", ids)
					return err
				})
				return err
			})
		}
		batches("100-new", func() []string { return newEventIDs(100) })
		batches("100-duplicates", func() []string { return old })
	}
}
