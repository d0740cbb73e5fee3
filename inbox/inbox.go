// Package inbox handles each event once in effect, although it may arrive more than once: the event's changes to the database and the
// memory of its ID are committed in one transaction, or neither is. It cannot undo what happens outside of the database, such as a payment or
// an e-mail. Those may happen again, so give the same ID to the other side as its idempotency key.
//
// Create the table with [Inbox.Schema], and call [Inbox.Handle] for each event. [Inbox.Maintain] deletes old IDs.
// Commit the offset after Handle has returned without an error, whether the event was new or not.
//
// Two consumers may get the same event at the same time. One of them then waits until the other's transaction has ended. If that was
// committed, the event is a duplicate. If not, it is handled. Limit the wait by the context, or by Postgres' lock_timeout: then Handle returns an
// error, nothing is decided, and the event must be handled again before those after it.
//
// An ID that one of Debezium's JSON converters has wrapped is the same event as the bare ID.
//
// Pass InboxKey of the package consume/event as the ID, as subscribe.WithInbox does. It adds a hash to a serial ID,
// which another outbox table may use too. The header id alone is enough only if it is unique, as a UUID is.
// A serial ID that was handled without its hash makes every event with that ID a duplicate.
//
// [Inbox.HandleBatch] handles many events in one transaction. [Inbox.HandleSQL] is for database/sql, and [ForTx] is for GORM and sqlx. The
// table must have the key (consumer, id), or these calls fail. Call [Inbox.Check] at startup to find that out early.
//
// # Limits
//
// If the context has a deadline, or the consumer a Config.Timeout, the inbox limits its own transaction: lock_timeout
// is one second longer than that time, and idle_in_transaction_session_timeout two seconds. So the locks of a lost
// machine end by themselves. Lower limits of the session stay, and [Inbox.Seen] and [Transact] set none.
//
// # Connections
//
// If Postgres refuses a write because the session is read-only, the inbox closes that connection of the pool. So a
// consumer continues by itself when the database is writable again. A single connection stays open, and so do those of
// [ForTx] and [Inbox.Seen]. PgBouncer keeps its own connections to the server until server_lifetime or RECONNECT.
//
// With a *pgxpool.Pool, [Inbox.Handle] sends BEGIN and the ID in one batch. A tracer sees them if it is a pgx.BatchTracer.
//
// Behind a PgBouncer without prepared statements, add default_query_exec_mode=exec to the DSN of pgx.
//
// # Why the inbox stores every ID
//
// The last handled offset cannot replace the IDs. An event can arrive again at a higher offset, even with exactly_once delivery: after a
// replay, or because its service wrote it again.
package inbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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
//
// If the database is to blame for an error, the error has a method Unavailable() bool that returns true: fn was not reached, the
// database is full or read-only, or the connection broke and no other works. The test for that may take a second beyond the deadline of ctx.
func (b Inbox) Handle(ctx context.Context, db Beginner, consumer, id string, fn func(tx pgx.Tx) error) (fresh bool, err error) {
	return handle(ctx, b, pgxOpener(withPipelining(db)), consumer, id, fn)
}

func handle[Tx any](ctx context.Context, b Inbox, open opener[Tx], consumer, id string, fn func(Tx) error) (fresh bool, err error) {
	return transact(ctx, open, func(t transaction[Tx]) (bool, error) {
		t.limits = limitsOf(ctx)
		return b.rememberOne(t.session, consumer, id)
	}, fn)
}

// For returns [Inbox.Handle] for one database and consumer. It is the first argument of subscribe.WithInbox.
func (b Inbox) For(db Beginner, consumer string) func(ctx context.Context, id string, fn func(pgx.Tx) error) (fresh bool, err error) {
	return func(ctx context.Context, id string, fn func(pgx.Tx) error) (bool, error) {
		return b.Handle(ctx, db, consumer, id, fn)
	}
}

// HandleBatch is [Inbox.Handle] for many events in one transaction, which is much faster. fn gets the indexes of the IDs that are
// new, in ascending order. An ID that is there twice is new once. If all are duplicates, fn is not called. HandleBatch returns how
// many events have taken effect.
//
// One event that fails rolls all of them back. Then call Handle for each, to find it. consume.NewBatch does that for you.
//
// The column id must have the type text, as in [Inbox.Schema]. HandleBatch does not work with the type uuid.
func (b Inbox) HandleBatch(ctx context.Context, db Beginner, consumer string, ids []string, fn func(tx pgx.Tx, fresh []int) error) (n int, err error) {
	var fresh []int
	_, err = transact(ctx, pgxOpener(db), func(t transaction[pgx.Tx]) (_ bool, err error) {
		fresh, err = b.remember(ctx, t.tx, consumer, ids)
		return len(fresh) > 0, err
	}, func(tx pgx.Tx) error { return fn(tx, fresh) })
	if err != nil {
		return 0, err
	}
	return len(fresh), nil
}

// ForBatch returns [Inbox.HandleBatch] for one database and consumer. It is the first argument of subscribe.WithInboxBatch.
func (b Inbox) ForBatch(db Beginner, consumer string) func(ctx context.Context, ids []string, fn func(pgx.Tx, []int) error) (n int, err error) {
	return func(ctx context.Context, ids []string, fn func(pgx.Tx, []int) error) (int, error) {
		return b.HandleBatch(ctx, db, consumer, ids, fn)
	}
}

// Seen is for those who own their transaction. It returns true if the consumer has handled the event before: then skip it. Otherwise it
// remembers the event, if the transaction commits. After an error, roll back.
func (b Inbox) Seen(ctx context.Context, tx pgx.Tx, consumer, id string) (bool, error) {
	fresh, err := b.rememberOne(pgxSession(ctx, tx), consumer, id)
	return !fresh && err == nil, err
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
	case "42P10", "23505", "55000": // no such key, a conflict in another key, a deferrable key
		remedy = "; " + b.needsKey()
	case "42804": // datatype mismatch
		remedy = "; batches need IDs as text: " + b.alterToText()
	case "42P01", "3F000": // undefined table or schema
		remedy = "; run Inbox.Schema in a migration"
	}
	return fmt.Errorf("inbox: %s: %w%s", action, err, remedy)
}

func (b Inbox) alterToText() string { return "ALTER TABLE " + b.name() + " ALTER id TYPE text" }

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
