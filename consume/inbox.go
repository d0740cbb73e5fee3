package consume

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
)

// WithInbox returns a [Handler] that handles each event once in effect. handle gets the database transaction that also stores the event's
// ID, the header id. It is not called for duplicates. A record without that header fails with a [Permanent] error.
//
// IDs must be unique across all topics of the consumer, as UUIDs are. With serial IDs from two outbox tables, different events would count as
// duplicates: give each table its own consumer name.
//
// A failure before handle is called, and an outage that the inbox has confirmed, are [Unavailable]. [Config.Timeout] begins again when handle
// is called, so the wait for a connection does not shorten it.
//
// once comes from the package inbox: Inbox.For for pgx, or Inbox.ForSQL for database/sql. So this package needs no database driver.
//
//	consume.WithInbox(events.For(pool, "billing"), func(ctx context.Context, tx pgx.Tx, r *kgo.Record) error { … })
func WithInbox[Tx any](
	once func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error),
	handle func(ctx context.Context, tx Tx, r *kgo.Record) error,
) Handler {
	return func(ctx context.Context, r *kgo.Record) error {
		// After a deadlock the inbox calls handle again, so each call gets a copy.
		return inInbox(ctx, once, header(r, "id"), func(ctx context.Context, tx Tx) error { return handle(ctx, tx, clone(r)) })
	}
}

// WithInboxBatch is [WithInbox] for [NewBatch]: handle gets the records of a batch that are no duplicates, and one transaction for all of
// them. once is Inbox.ForBatch of the package inbox.
func WithInboxBatch[Tx any](
	once func(ctx context.Context, ids []string, fn func(tx Tx, fresh []int) error) (int, error),
	handle func(ctx context.Context, tx Tx, records []*kgo.Record) error,
) BatchHandler {
	return func(ctx context.Context, records []*kgo.Record) error {
		ids := make([]string, len(records))
		for i, r := range records {
			if ids[i] = header(r, "id"); ids[i] == "" {
				return Permanent(errNoID)
			}
		}
		return transact(ctx, func(outer context.Context, work func() context.Context) error {
			var handled []int
			n, err := once(outer, ids, func(tx Tx, fresh []int) error {
				copies := make([]*kgo.Record, len(fresh))
				for i, index := range fresh {
					copies[i] = clone(records[index])
				}
				handled = fresh
				return handle(work(), tx, copies)
			})
			for i, r := range records {
				if _, fresh := slices.BinarySearch(handled, i); err == nil && (!fresh || n == 0) {
					scopeOf(ctx).note(r, Duplicate)
				}
			}
			return err
		})
	}
}

var (
	errNoID          = errors.New("consume: the record has no header id, so the inbox cannot recognize its duplicates")
	errNoTransaction = errors.New("consume: no transaction within Config.Timeout: the database is slow, or its pool is smaller than Config.Concurrency")
)

// inInbox calls fn unless the event is a duplicate.
func inInbox[Tx any](ctx context.Context, once func(context.Context, string, func(Tx) error) (bool, error), id string, fn func(context.Context, Tx) error) error {
	if id == "" {
		return Permanent(errNoID)
	}
	return transact(ctx, func(outer context.Context, work func() context.Context) error {
		fresh, err := once(outer, id, func(tx Tx) error { return fn(work(), tx) })
		if err == nil && !fresh {
			scopeOf(ctx).note(nil, Duplicate)
		}
		return err
	})
}

// transact runs a transaction, which calls work when it reaches the user's function. An error before that is Unavailable, unless it says otherwise.
func transact(ctx context.Context, run func(outer context.Context, work func() context.Context) error) error {
	outer, work, end := scopeOf(ctx).twice(ctx)
	defer end()
	reached := false
	err := run(outer, func() context.Context { reached = true; return work() })
	switch {
	case err != nil && errors.Is(context.Cause(outer), errNoTransaction):
		return Unavailable(fmt.Errorf("%w: %w", errNoTransaction, err))
	case reached, marked(err):
		return err
	}
	return Unavailable(err)
}
