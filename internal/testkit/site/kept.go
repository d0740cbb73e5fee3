package site

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
)

// keptFor is longer than the pauses of Await.
const keptFor = 500 * time.Millisecond

// keptConn keeps the connection of a query for the next one. A wait repeats its query, and a new backend costs Postgres far more than that.
type keptConn struct {
	mu     sync.Mutex
	conn   *pgx.Conn // nil if none is kept
	expiry *time.Timer
}

// take returns the kept connection if it leads to dsn and still works, or else a new one.
func (k *keptConn) take(ctx context.Context, dsn string) (*pgx.Conn, error) {
	if conn := k.swap(ctx, nil); conn != nil {
		if conn.Config().ConnString() == dsn && conn.Ping(ctx) == nil {
			return conn, nil
		}
		_ = conn.Close(ctx)
	}
	return pgx.Connect(ctx, dsn)
}

// keep replaces the kept connection, and closes the former one. conn may be nil.
func (k *keptConn) keep(ctx context.Context, conn *pgx.Conn) {
	if former := k.swap(ctx, conn); former != nil {
		_ = former.Close(ctx)
	}
}

func (k *keptConn) swap(ctx context.Context, conn *pgx.Conn) (former *pgx.Conn) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.expiry != nil {
		k.expiry.Stop()
	}
	if conn != nil {
		k.expiry = time.AfterFunc(keptFor, func() { k.keep(context.WithoutCancel(ctx), nil) })
	}
	former = k.conn
	k.conn = conn
	return former
}
