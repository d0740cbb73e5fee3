package saga

// This file notices that the sagas are on another Postgres server. failover.go says what follows from that.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
)

// checkServer compares the server that has written a locked row with the one that has it now.
func (r *sagaRow) checkServer(ctx context.Context, db session) error {
	if r.Server.Equal(r.serverStart) {
		return nil
	}
	promoted, err := wasStandby(ctx, db)
	if err == nil {
		r.moveTo(r.serverStart.UTC(), promoted)
	}
	return err
}

// wasStandby reports whether the server has streamed from a primary since its start. A managed service may withhold the function that
// says so. The result is then false, and the transaction can still be used.
func wasStandby(ctx context.Context, db session) (streamed bool, err error) {
	const savepoint = "SAVEPOINT saga_server"
	exec := func(statement string) error {
		var batch pgx.Batch
		batch.Queue(statement)
		return db.send(ctx, &batch)
	}
	if err := exec(savepoint); err != nil {
		return false, err
	}
	if withheld := db.scan(ctx, []any{&streamed}, "SELECT pg_last_wal_receive_lsn() IS NOT NULL"); withheld != nil {
		if err := exec("ROLLBACK TO " + savepoint); err != nil {
			return false, errors.Join(withheld, err)
		}
	}
	return streamed, exec("RELEASE " + savepoint)
}

// newServerError ends the search for due sagas on a server where visitSagas has yet to run.
type newServerError struct{ started time.Time }

func (newServerError) Error() string { return "the sagas are on a new server" }

// visitSagas updates each open saga once on a new server, so that it asks its participant after a failover. Otherwise a saga that waits
// would notice the failover only at its next timeout.
func (e *Engine) visitSagas(ctx context.Context, server time.Time) (err error) {
	defer func() { err = explain("look for a failover", err) }()
	e.visitedServer.Store(server.UnixMicro())
	unvisited, err := e.listUnvisited(ctx, server)
	for _, key := range unvisited {
		failure := e.commit(ctx, key.saga, key.id, nil, func(*sagaRow) error { return nil })
		if !errors.Is(failure, ErrNotFound) {
			err = cmp.Or(err, failure)
		}
		if subscribe.IsUnavailable(failure) {
			break
		}
	}
	if err != nil {
		e.visitAgain()
	}
	return err
}

// visitAgain lets visitSagas run once more, even if the server is the same.
func (e *Engine) visitAgain() { e.visitedServer.Store(0) }

type sagaKey struct{ saga, id string }

// listUnvisited returns the open sagas that another server has written, or that have yet to ask. It reads their progress in Go, because
// the JSON operators of Postgres fail for the whole query if one row has an escape that its encoding lacks.
func (e *Engine) listUnvisited(ctx context.Context, server time.Time) (keys []sagaKey, err error) {
	err = e.transact(ctx, func(tx pgx.Tx) error {
		keys = nil
		rows, err := tx.Query(ctx, `SELECT saga, id, progress FROM `+e.tables.Instances+` WHERE due_at IS NOT NULL AND version = 1`)
		if err != nil {
			return err
		}
		var key sagaKey
		var stored []byte
		_, err = pgx.ForEachRow(rows, []any{&key.saga, &key.id, &stored}, func() error {
			var p progress
			readable := json.Unmarshal(stored, &p) == nil // the time limit of another row reports its error
			hasMoved := !p.Server.IsZero() && !p.Server.Equal(server)
			if readable && (hasMoved || p.mustAsk()) {
				keys = append(keys, key)
			}
			return nil
		})
		return err
	})
	return keys, err
}
