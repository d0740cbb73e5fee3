package subscribe

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/scope"
)

// WithInbox returns a [Handler] that handles each event once in effect. handle gets the database transaction that also stores the event's
// [event.Message.InboxKey]: the header id, with a hash if it is a serial ID. It is not called for duplicates. A record without that header
// fails with a [Permanent] error.
//
// A failure before handle is called, and an outage that the inbox has confirmed, are [Unavailable]. [Config.Timeout] begins again when handle
// is called, so the wait for a connection does not shorten it.
//
// once comes from the package inbox: Inbox.For for pgx, or Inbox.ForSQL for database/sql. So this package needs no database driver.
//
//	subscribe.WithInbox(events.For(pool, "billing"), func(ctx context.Context, tx pgx.Tx, m event.Message) error { … })
func WithInbox[Tx any](
	once func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error),
	handle func(ctx context.Context, tx Tx, m event.Message) error,
) Handler {
	return func(ctx context.Context, m event.Message) error {
		// After a deadlock the inbox calls handle again, so each call gets a copy.
		return inInbox(ctx, once, m.InboxKey(), func(ctx context.Context, tx Tx) error { return handle(ctx, tx, clone(m)) })
	}
}

// WithInboxBatch is [WithInbox] for batches: handle gets the records that are no duplicates, and one transaction for all of them. once is
// Inbox.ForBatch of the package inbox.
func WithInboxBatch[Tx any](
	once func(ctx context.Context, ids []string, fn func(tx Tx, fresh []int) error) (int, error),
	handle func(ctx context.Context, tx Tx, messages []event.Message) error,
) BatchHandler {
	return func(ctx context.Context, messages []event.Message) error {
		ids := make([]string, len(messages))
		for i, m := range messages {
			ids[i] = m.InboxKey()
		}
		duplicates, err := InInbox(ctx, once, ids, func(ctx context.Context, tx Tx, fresh []int) error {
			copies := make([]event.Message, len(fresh))
			for i, index := range fresh {
				copies[i] = clone(messages[index])
			}
			return handle(ctx, tx, copies)
		})
		if s := scope.Of(ctx); s != nil && s.Size == len(messages) { // else the caller has left some out, and the indexes differ
			for _, i := range duplicates {
				s.Note(i, scope.Duplicate)
			}
		}
		return err
	}
}

// InInbox is the core of [WithInboxBatch], for a handler that has its events in another form. ids are their [event.Event.InboxKey].
// It calls handle with the indexes of those that are new, and returns those of the others. handle may be called again after a deadlock.
func InInbox[Tx any](
	ctx context.Context,
	once func(ctx context.Context, ids []string, fn func(tx Tx, fresh []int) error) (int, error),
	ids []string,
	handle func(ctx context.Context, tx Tx, fresh []int) error,
) (duplicates []int, err error) {
	if slices.Contains(ids, "") {
		return nil, Permanent(errNoID)
	}
	err = transact(ctx, func(outer context.Context, work func() context.Context) error {
		var handled []int
		n, err := once(outer, ids, func(tx Tx, fresh []int) error {
			handled = fresh
			return handle(work(), tx, fresh)
		})
		for i := range ids {
			if _, fresh := slices.BinarySearch(handled, i); err == nil && (!fresh || n == 0) {
				duplicates = append(duplicates, i)
			}
		}
		return err
	})
	return duplicates, err
}

func clone(m event.Message) event.Message {
	m.Key, m.Value, m.Headers = bytes.Clone(m.Key), bytes.Clone(m.Value), maps.Clone(m.Headers)
	return m
}

var errNoID = errors.New("consume: the record has no header id, so the inbox cannot recognize its duplicates")

// inInbox calls fn unless the event is a duplicate.
func inInbox[Tx any](ctx context.Context, once func(context.Context, string, func(Tx) error) (bool, error), id string, fn func(context.Context, Tx) error) error {
	if id == "" {
		return Permanent(errNoID)
	}
	return transact(ctx, func(outer context.Context, work func() context.Context) error {
		fresh, err := once(outer, id, func(tx Tx) error { return fn(work(), tx) })
		if err == nil && !fresh {
			scope.Of(ctx).Note(-1, scope.Duplicate)
		}
		return err
	})
}

// transact runs a transaction, which calls work when it reaches the user's function. An error before that is Unavailable, unless it says otherwise.
func transact(ctx context.Context, run func(outer context.Context, work func() context.Context) error) error {
	outer, work, end := scope.Of(ctx).Twice(ctx)
	defer end()
	reached := false
	err := run(outer, func() context.Context { reached = true; return work() })
	switch {
	case err != nil && errors.Is(context.Cause(outer), scope.ErrNoTransaction):
		return Unavailable(fmt.Errorf("%w: %w", scope.ErrNoTransaction, err))
	case reached, marked(err):
		return err
	}
	return Unavailable(err)
}
