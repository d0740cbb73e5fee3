package consume

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/internal/scope"
	"github.com/walferry/walferry/consume/subscribe"
)

// WithInbox returns a [Handler] that handles each event once in effect. handle gets the database transaction that also stores the event's
// [event.Message.InboxKey]: the header id, with a hash if it is a serial ID. It is not called for duplicates. A record without that header
// fails with a [subscribe.Permanent] error.
//
// A failure before handle is called, and an outage that the inbox has confirmed, are [subscribe.Unavailable]. [Config.Timeout] begins again when handle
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
		return subscribe.WithInbox(once, func(ctx context.Context, tx Tx, _ event.Message) error {
			return handle(ctx, tx, clone(r)) // after a deadlock the inbox calls handle again, so each call gets a copy
		})(ctx, event.Message{Headers: map[string]string{"id": Message(r).InboxKey()}}) // a key is its own key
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
			ids[i] = Message(r).InboxKey()
		}
		duplicates, err := subscribe.InInbox(ctx, once, ids, func(ctx context.Context, tx Tx, fresh []int) error {
			copies := make([]*kgo.Record, len(fresh))
			for i, index := range fresh {
				copies[i] = clone(records[index])
			}
			return handle(ctx, tx, copies)
		})
		if s := scope.Of(ctx); s != nil {
			called, _ := s.Records.([]*kgo.Record)
			for _, i := range duplicates {
				s.Note(slices.Index(called, records[i]), scope.Duplicate)
			}
		}
		return err
	}
}
