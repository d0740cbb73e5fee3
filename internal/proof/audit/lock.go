package audit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// ErrGaveWay ends an Audit in the background if a command wants one too.
var ErrGaveWay = errors.New("a command uses the totals of the audit")

// lock is an advisory lock on a connection of its own. Postgres ends that connection if its process is frozen.
type lock struct {
	mu   sync.Mutex // guards conn
	conn *pgx.Conn
	stop func()
}

const (
	lockCheckEvery = 500 * time.Millisecond
	lockExpiry     = 30 * time.Second
)

// takeLock returns the lock, and a context that ends when the lock is lost or must be given up.
func takeLock(ctx context.Context, o Options) (*lock, context.Context, error) {
	conn, err := o.Connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	timeout := max(o.Timeout, time.Second)
	if o.Background {
		timeout = time.Millisecond
	}
	sql := "set idle_session_timeout = %d; set lock_timeout = %d; select pg_advisory_lock(hashtextextended(%s, 0))"
	if o.Pooled { // a transaction keeps its session. Between its statements it has no snapshot, so it does not hold VACUUM back
		sql = `begin isolation level read committed; set local idle_in_transaction_session_timeout = %d; set local lock_timeout = %d;
			set local statement_timeout = 0; select pg_advisory_xact_lock(hashtextextended(%s, 0))`
	}
	_, err = conn.Exec(ctx, fmt.Sprintf(sql, lockExpiry.Milliseconds(), min(timeout, 24*time.Hour).Milliseconds(), replication.QuoteLiteral("walferry audit "+o.Key)))
	if err != nil {
		_ = conn.Close(ctx) // it has written nothing
		return nil, nil, explainLock(o, err)
	}
	l := &lock{conn: conn}
	held, end := context.WithCancelCause(ctx)
	stop := wait.Background(context.WithoutCancel(ctx), end, func(ctx context.Context) error { return l.keep(ctx, o.Background) })
	l.stop = func() {
		stop()
		end(nil)
	}
	return l, held, nil
}

func explainLock(o Options, err error) error {
	switch {
	case !match.SQLState(replication.LockNotAvailable)(err):
		return fmt.Errorf("take the lock of the audit: %w", err)
	case o.Background:
		return ErrGaveWay
	}
	return hint.Errorf("wait for it, or raise --timeout", "another command, such as `walferry prune`, has used the totals of the audit for %s", o.Timeout)
}

// keep uses the connection until ctx ends, so that it does not expire.
func (l *lock) keep(ctx context.Context, givesWay bool) error {
	for {
		wait.For(ctx, lockCheckEvery)
		if ctx.Err() != nil {
			return nil
		}
		wanted, err := l.wanted(ctx)
		if err != nil {
			return err
		}
		if wanted && givesWay {
			return ErrGaveWay
		}
	}
}

// wanted reports whether another session waits for the lock.
func (l *lock) wanted(ctx context.Context) (yes bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, lockExpiry)
	defer cancel()
	err = l.conn.QueryRow(ctx, `/* walferry:wanted */ select exists (select from pg_catalog.pg_locks
		where case when locktype = 'advisory' and not granted then pg_backend_pid() = any(pg_blocking_pids(pid)) end)`).Scan(&yes)
	if err != nil {
		return false, fmt.Errorf("the lock of the audit is lost: %w", err)
	}
	return yes, nil
}

// check fails unless the lock is still held.
func (l *lock) check(ctx context.Context) error {
	_, err := l.wanted(ctx)
	return err
}

func (l *lock) release(ctx context.Context) {
	l.stop()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	unlock := "select pg_advisory_unlock_all()" // Close does not wait for the server, and the caller may want the lock again at once
	if l.conn.PgConn().TxStatus() != 'I' {
		unlock = "rollback"
	}
	_, _ = l.conn.Exec(ctx, unlock) // else the end of the connection releases it
	_ = l.conn.Close(ctx)           // it has written nothing
}
