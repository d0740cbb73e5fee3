package audit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/wait"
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
	refusals, err := conn.Exec(ctx, lockSQL(o))
	if err != nil {
		err = explainLock(o, err)
	} else if o.Background && refusals.RowsAffected() > 0 {
		err = ErrGaveWay
	}
	if err != nil {
		_ = conn.Close(ctx) // it has written nothing
		return nil, nil, err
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

// lockSQL takes the lock. In the background it does not wait, and returns a row if another session has the lock. A
// timeout would leave an error in the server's log.
func lockSQL(o Options) string {
	settings := "set idle_session_timeout = %d; set lock_timeout = %d;"
	function := "advisory_lock"
	if o.Pooled { // a transaction keeps its session. Between its statements it has no snapshot, so it does not hold VACUUM back
		settings = `begin isolation level read committed; set local idle_in_transaction_session_timeout = %d; set local lock_timeout = %d;
			set local statement_timeout = 0;` + searchpath.Fixed
		function = "advisory_xact_lock"
	}
	timeout := min(max(o.Timeout, time.Second), 24*time.Hour)
	settings = fmt.Sprintf(settings, lockExpiry.Milliseconds(), timeout.Milliseconds())
	call := function + "(hashtextextended(" + pg.QuoteLiteral("walferry audit "+o.Key) + ", 0))"
	if o.Background {
		return settings + " select where not pg_try_" + call
	}
	return settings + " select pg_" + call
}

func explainLock(o Options, err error) error {
	if !match.SQLState(pgerrcode.LockNotAvailable)(err) {
		return fmt.Errorf("take the lock of the audit: %w", err)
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
