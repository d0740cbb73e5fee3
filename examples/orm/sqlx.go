package orm

import (
	"context"

	"github.com/jmoiron/sqlx"

	"github.com/walferry/walferry/inbox"
)

// InboxSQLX returns the first argument of subscribe.Once and consume.WithInbox, for handlers that take a *sqlx.Tx.
// Writing needs no recipe: Writer.WriteTx takes a *sqlx.Tx.
func InboxSQLX(db *sqlx.DB, consumer string) func(context.Context, string, func(*sqlx.Tx) error) (bool, error) {
	return inbox.ForTx(inbox.Inbox{}, consumer, func(ctx context.Context) (*sqlx.Tx, inbox.SQLTx, error) {
		tx, err := db.BeginTxx(ctx, nil)
		return tx, tx, err
	})
}
