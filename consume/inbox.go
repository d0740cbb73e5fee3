package consume

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kgo"
)

// WithInbox returns a [Handler] that handles each event once in effect. handle gets the database transaction that also stores the event's
// ID, the header id. It is not called for duplicates. A record without that header fails with a [Permanent] error.
//
// IDs must be unique across all topics of the consumer, as UUIDs are. With serial IDs from two outbox tables, different events would count as
// duplicates: give each table its own consumer name.
//
// once comes from the package inbox: Inbox.For for pgx, or Inbox.ForSQL for database/sql. So this package needs no database driver.
//
//	consume.WithInbox(events.For(pool, "billing"), func(ctx context.Context, tx pgx.Tx, r *kgo.Record) error { … })
func WithInbox[Tx any](
	once func(ctx context.Context, id string, fn func(Tx) error) (fresh bool, err error),
	handle func(ctx context.Context, tx Tx, r *kgo.Record) error,
) Handler {
	return func(ctx context.Context, r *kgo.Record) error {
		id := header(r, "id")
		if id == "" {
			return Permanent(errors.New("consume: the record has no header id, so the inbox cannot recognize its duplicates"))
		}
		_, err := once(ctx, id, func(tx Tx) error { return handle(ctx, tx, r) })
		return err
	}
}
