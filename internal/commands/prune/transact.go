package prune

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/table"
)

// transact runs do in a transaction. It brings its own settings, because with polling the connection may pass a pooler.
//
// Before a partition is dropped, we must see all of its rows: none hidden by a policy, and none by an older snapshot.
func (t *pruner) transact(ctx context.Context, do func(pgx.Tx) error) error {
	settings := map[string]string{"row_security": "off", "lock_timeout": "10s"}
	if t.background {
		// This is below the default of deadlock_timeout, so that a service's transaction never fails because of ours.
		settings["lock_timeout"] = "100ms"
	}
	begin := "begin isolation level read committed; " + searchpath.Fixed + pg.LocalSettings(settings)
	if t.audit.Compared() { // a crash must not bring back rows that are subtracted from the totals
		begin += "select set_config('synchronous_commit', coalesce(nullif(current_setting('synchronous_commit'), 'off'), 'local'), true)"
	}
	commit := searchpath.OfRole(t.conn) + "commit" // it runs the deferred triggers
	return pgx.BeginTxFunc(ctx, t.conn, pgx.TxOptions{BeginQuery: begin, CommitQuery: commit}, func(tx pgx.Tx) error {
		if t.background {
			return do(tx)
		}
		return table.GivingWay(ctx, t.conn, t.connect, func() error { return do(tx) })
	})
}
