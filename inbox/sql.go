package inbox

import (
	"context"
	"database/sql"
	"time"
)

// HandleSQL is [Inbox.Handle] for database/sql, with pgx's driver or lib/pq.
func (b Inbox) HandleSQL(ctx context.Context, db *sql.DB, consumer, id string, fn func(tx *sql.Tx) error) (fresh bool, err error) {
	err = restart(ctx, func() error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }() // does nothing after Commit
		seen, err := b.SeenSQL(ctx, tx, consumer, id)
		fresh = !seen
		if err != nil || seen {
			return err
		}
		if err := fn(tx); err != nil {
			return err
		}
		return tx.Commit()
	})
	return fresh && err == nil, err
}

// ForSQL is [Inbox.For] for database/sql.
func (b Inbox) ForSQL(db *sql.DB, consumer string) func(ctx context.Context, id string, fn func(*sql.Tx) error) (fresh bool, err error) {
	return func(ctx context.Context, id string, fn func(*sql.Tx) error) (bool, error) {
		return b.HandleSQL(ctx, db, consumer, id, fn)
	}
}

// SeenSQL is [Inbox.Seen] for database/sql. The transactions of sqlx and bun have the *sql.Tx as field Tx.
func (b Inbox) SeenSQL(ctx context.Context, tx *sql.Tx, consumer, id string) (bool, error) {
	if err := check(consumer, id); err != nil {
		return false, err
	}
	result, err := tx.ExecContext(ctx, b.insert(), consumer, id)
	if err != nil {
		return false, b.explain("remember an event", err)
	}
	n, err := result.RowsAffected()
	return n == 0, err
}

// MaintainSQL is [Inbox.Maintain] for database/sql.
func (b Inbox) MaintainSQL(ctx context.Context, db *sql.DB, keep time.Duration) (removed int64, err error) {
	m := maintenance{Inbox: b, keep: keep}
	m.query = func(query string, args ...any) row { return db.QueryRowContext(ctx, query, args...) }
	m.exec = func(query string) error { _, err := db.ExecContext(ctx, query); return err }
	return m.run(ctx)
}
