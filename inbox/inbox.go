// Package inbox handles each event once in effect, although it may arrive more than once: the event's changes to the database and the
// memory of its ID are committed in one transaction, or neither is. It cannot undo what happens outside of the database, such as a payment or
// an e-mail. Those may happen again, so give the event's ID to the other side as its idempotency key.
//
// Create the table with [Inbox.Schema], call [Inbox.Handle] for each event, and [Inbox.Maintain] once a day. The ID is the Kafka header id.
// Commit the offset after Handle has returned without an error, whether the event was new or not.
//
// Two consumers may get the same event at the same time. One of them then waits until the other's transaction has ended. If that was
// committed, the event is a duplicate. If not, it is handled. Limit the wait by the context, or by Postgres' lock_timeout: then Handle returns an
// error, nothing is decided, and the event must be handled again before those after it.
package inbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// Inbox remembers which events were handled. The zero value is ready for use. Any number of goroutines may use it.
type Inbox struct {
	// Table is schema.table, without quotes. A name without a schema is in public. Empty: public.inbox.
	Table string
}

// Beginner is a *pgxpool.Pool or a *pgx.Conn. For a transaction of yours there is [Inbox.Seen].
type Beginner interface {
	BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error)
}

// Handle calls fn in a transaction, unless the consumer has handled the event before. It commits if fn returns nil, and rolls back if not. It
// returns true if fn has taken effect, and false with a duplicate or an error. After an error, handle the event again: if it was
// committed after all, for example because the connection broke during COMMIT, it is a duplicate then.
//
// The consumer is the name of what is done with the event, for example billing. Each consumer handles each event. Do not change the name,
// because the new one has handled nothing.
//
// After a serialization failure or a deadlock Handle starts again, at most ten times. So fn may run more than once, and only its
// last transaction has an effect. fn must not commit, and should not wait for other services, because a connection and locks wait with it.
func (b Inbox) Handle(ctx context.Context, db Beginner, consumer, id string, fn func(tx pgx.Tx) error) (fresh bool, err error) {
	err = restart(ctx, func() error {
		return pgx.BeginTxFunc(ctx, db, pgx.TxOptions{}, func(tx pgx.Tx) error {
			seen, err := b.Seen(ctx, tx, consumer, id)
			fresh = !seen
			if err != nil || seen {
				return err
			}
			return fn(tx)
		})
	})
	return fresh && err == nil, err
}

// For returns [Inbox.Handle] for one database and consumer. It is the first argument of consume.WithInbox.
func (b Inbox) For(db Beginner, consumer string) func(ctx context.Context, id string, fn func(pgx.Tx) error) (fresh bool, err error) {
	return func(ctx context.Context, id string, fn func(pgx.Tx) error) (bool, error) {
		return b.Handle(ctx, db, consumer, id, fn)
	}
}

// HandleBatch is [Inbox.Handle] for many events in one transaction, which is much faster. fn gets the indexes of the IDs that are
// new, in ascending order. An ID that is there twice is new once. If all are duplicates, fn is not called. HandleBatch returns how
// many events have taken effect.
//
// One event that fails rolls all of them back. Then call Handle for each, to find it.
func (b Inbox) HandleBatch(ctx context.Context, db Beginner, consumer string, ids []string, fn func(tx pgx.Tx, fresh []int) error) (n int, err error) {
	err = restart(ctx, func() error {
		return pgx.BeginTxFunc(ctx, db, pgx.TxOptions{}, func(tx pgx.Tx) error {
			fresh, err := b.remember(ctx, tx, consumer, ids)
			n = len(fresh)
			if err != nil || n == 0 {
				return err
			}
			return fn(tx, fresh)
		})
	})
	if err != nil {
		return 0, err
	}
	return n, nil
}

// Seen is for those who own their transaction. It returns true if the consumer has handled the event before: then skip it. Otherwise it
// remembers the event, if the transaction commits. After an error, roll back.
func (b Inbox) Seen(ctx context.Context, tx pgx.Tx, consumer, id string) (bool, error) {
	if err := check(consumer, id); err != nil {
		return false, err
	}
	tag, err := tx.Exec(ctx, b.insert(), consumer, id)
	if err != nil {
		return false, b.explain("remember an event", err)
	}
	return tag.RowsAffected() == 0, nil
}

func (b Inbox) insert() string {
	return "INSERT INTO " + b.name() + " (consumer, id) VALUES ($1, $2) ON CONFLICT DO NOTHING"
}

// remember returns the indexes of the IDs that are new.
func (b Inbox) remember(ctx context.Context, tx pgx.Tx, consumer string, ids []string) ([]int, error) {
	if err := check(consumer, ids...); err != nil {
		return nil, err
	}
	// In the same order everywhere, two transactions with the same events wait for each other without a deadlock.
	rows, err := tx.Query(ctx, "INSERT INTO "+b.name()+` (consumer, id)
		SELECT $1, id FROM unnest($2::text[]) AS e(id) ORDER BY id COLLATE "C" ON CONFLICT DO NOTHING RETURNING id`, consumer, ids)
	if err != nil {
		return nil, b.explain("remember events", err)
	}
	inserted, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, b.explain("remember events", err)
	}
	isNew := make(map[string]bool, len(inserted))
	for _, id := range inserted {
		isNew[id] = true
	}
	var fresh []int
	for i, id := range ids {
		if isNew[id] {
			fresh = append(fresh, i)
			delete(isNew, id) // the same ID again is a duplicate
		}
	}
	return fresh, nil
}

// check rejects names that would make different events the same.
func check(consumer string, ids ...string) error {
	if consumer == "" {
		return errors.New("inbox: the consumer has no name")
	}
	if slices.Contains(ids, "") {
		return errors.New("inbox: the event has no ID: does the record have the header id?")
	}
	return nil
}

// restart runs the transaction again while Postgres ends it to resolve a conflict with others.
func restart(ctx context.Context, transaction func() error) error {
	const attempts = 10
	for n := 1; ; n++ {
		err := transaction()
		if state := sqlState(err); n == attempts || state != "40001" && state != "40P01" {
			return err
		}
		pause(ctx, rand.N(time.Millisecond<<n)) // at random, so that the same transactions do not meet again
		if ctx.Err() != nil {
			return err
		}
	}
}

func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}

// sqlState returns the code of an error of Postgres, by pgx or lib/pq.
func sqlState(err error) string {
	var refused interface{ SQLState() string }
	if !errors.As(err, &refused) {
		return ""
	}
	return refused.SQLState()
}

// explain says what to do about an error of Postgres.
func (b Inbox) explain(action string, err error) error {
	remedy := ""
	switch sqlState(err) {
	case "42501": // insufficient privilege
		remedy = "; its owner can GRANT SELECT, INSERT, DELETE ON " + b.name() + " to the role of this service"
	case "42P01", "3F000": // undefined table or schema
		remedy = "; run Inbox.Schema in a migration"
	}
	return fmt.Errorf("inbox: %s: %w%s", action, err, remedy)
}

// name returns the quoted name of the table.
func (b Inbox) name() string { return b.nameWith("") }

// nameWith returns the quoted name of the partition with that suffix.
func (b Inbox) nameWith(suffix string) string {
	schema, table, ok := strings.Cut(b.Table, ".")
	switch {
	case b.Table == "":
		schema, table = "public", "inbox"
	case !ok:
		schema, table = "public", b.Table
	}
	return pgx.Identifier{schema, table + suffix}.Sanitize()
}
