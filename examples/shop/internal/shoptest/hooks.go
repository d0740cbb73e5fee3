package shoptest

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/examples/shop"
)

// Hooks change the transactions of a service. With them, a test removes a safeguard from the real code, or lets a transaction fail.
type Hooks struct {
	Exec   func(sql string, args []any) (string, []any) // returns the statement to run instead
	Commit func(commit func() error) error
}

// Hook replaces the hooks of a service.
func (s *Shop) Hook(name string, hooks Hooks) {
	var err error
	s.Services[name], _, err = shop.New(name, s.style, s.Config, hookedDB{s.pools[name], hooks})
	s.Must(err)
}

// Rewrite replaces a text in all statements of a service.
func (s *Shop) Rewrite(name, old, replacement string) {
	s.Hook(name, Hooks{Exec: func(sql string, args []any) (string, []any) { return strings.ReplaceAll(sql, old, replacement), args }})
}

type hookedDB struct {
	pool  *pgxpool.Pool
	hooks Hooks
}

func (db hookedDB) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	tx, err := db.pool.BeginTx(ctx, options)
	return hookedTx{tx, db.hooks}, err
}

type hookedTx struct {
	pgx.Tx
	hooks Hooks
}

func (tx hookedTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if tx.hooks.Exec != nil {
		sql, args = tx.hooks.Exec(sql, args)
	}
	return tx.Tx.Exec(ctx, sql, args...)
}

func (tx hookedTx) Commit(ctx context.Context) error {
	if tx.hooks.Commit == nil {
		return tx.Tx.Commit(ctx)
	}
	return tx.hooks.Commit(func() error { return tx.Tx.Commit(ctx) })
}
