package pgstate

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/replication"
)

// durably is an SQL expression that makes its transaction wait for the disk. Every setting but off does that already. It is part of each
// statement that writes, because a reload or a pooler may change what a session has.
const durably = `set_config('synchronous_commit', coalesce(nullif(current_setting('synchronous_commit'), 'off'), 'on'), true)`

// timeout limits one statement, with the time to connect. Without its synchronous standby, a commit would wait for ever.
const timeout = 20 * time.Second

// grace is how long a statement on a shared link may continue after its caller has given up.
const grace = 500 * time.Millisecond

// link is a connection that is opened when it is needed, and again after it broke. Its statements take turns.
type link struct {
	store  Store
	role   string // walferry's own role; known after the first statement
	shared bool   // it is that of a Watch

	closed    chan struct{}
	closeOnce sync.Once

	turn      chan struct{} // is full during a statement; guards the following
	conn      *pgx.Conn
	heartbeat *int32 // the time of the heartbeat whose lock conn holds, or nil
	*learned
}

// learned is what the statements on a connection have found out. It stays with the connection, which a later link may reuse.
type learned struct {
	described map[string]*pgconn.StatementDescription // by the text of the statement
	checked   bool                                    // the tables exist, and have our version
}

func learnedOn(conn *pgx.Conn) *learned {
	const key = "walferry/state"
	data := conn.PgConn().CustomData()
	if data[key] == nil {
		data[key] = &learned{described: map[string]*pgconn.StatementDescription{}}
	}
	return data[key].(*learned)
}

func (s Store) link() *link {
	return &link{store: s, closed: make(chan struct{}), turn: make(chan struct{}, 1)}
}

// query runs one statement on the tables, as a transaction of its own: a process that freezes thus holds no lock. It scans each row into
// the targets, and then calls each, which may be nil. Arguments travel apart from the statement, so that no payload gets into the server's log.
func (l *link) query(ctx context.Context, sql string, args, targets []any, each func()) error {
	return l.use(ctx, func(ctx context.Context) error {
		if err := l.checkVersion(ctx); err != nil {
			return err
		}
		return l.transact(ctx, sql, args, targets, each)
	})
}

// peek is query for a frequent statement that writes nothing. It saves BEGIN and COMMIT, so a pooler's standby does not refuse it.
func (l *link) peek(ctx context.Context, sql string, args, targets []any, each func()) error {
	return l.use(ctx, func(ctx context.Context) error {
		if err := l.checkVersion(ctx); err != nil {
			return err
		}
		return l.execute(ctx, sql, args, targets, each)
	})
}

// script runs statements, each of which ends with a semicolon, in one transaction.
func (l *link) script(ctx context.Context, sql string) error {
	return l.use(ctx, func(ctx context.Context) error {
		l.checked = false // it may drop the tables
		return l.conn.PgConn().Exec(ctx, "set transaction "+transactionModes+";"+searchpath.WithRole(l.conn, sql)+"select "+durably).Close()
	})
}

// use calls do while l.conn is open.
func (l *link) use(ctx context.Context, do func(context.Context) error) error {
	select {
	case l.turn <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer func() { <-l.turn }()
	select {
	case <-l.closed:
		return l.explain(pgconn.ErrConnClosed)
	default:
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errSilent)
	defer cancel()
	go func() {
		select {
		case <-l.closed:
			cancel()
		case <-ctx.Done():
		}
	}()
	err := l.connect(ctx)
	if err == nil {
		err = l.run(ctx, do)
		if hasFailed := err != nil && !errors.Is(err, errNoTables); hasFailed {
			pg.ForbidReuse(l.conn)
		}
	}
	if err != nil && errors.Is(context.Cause(ctx), errSilent) {
		err = errSilent
	}
	if match.ReadWriteRefused(err) { // a pooler has led the session to a standby
		err = replication.ErrInRecovery
	}
	return l.explain(err)
}

// run calls do. An interrupted statement ends its connection, and with it the heartbeat. So on a shared link, do may outlast ctx by grace.
func (l *link) run(ctx context.Context, do func(context.Context) error) error {
	if !l.shared || ctx.Err() != nil {
		return do(ctx)
	}
	statement, interrupt := context.WithCancel(context.WithoutCancel(ctx))
	defer interrupt()
	defer context.AfterFunc(ctx, func() {
		wait.For(statement, grace)
		interrupt()
	})()
	err := do(statement)
	if err != nil && statement.Err() != nil {
		return ctx.Err()
	}
	return err
}

func (l *link) connect(ctx context.Context) error {
	if l.conn != nil && !l.conn.IsClosed() {
		return nil
	}
	to, err := l.store.target(ctx)
	if err != nil {
		return err
	}
	l.role = to.User
	l.heartbeat = nil
	if admin := l.store.Admin; admin != nil {
		admin = admin.Copy()
		admin.Database = to.Database
		to = to.With(admin)
	}
	l.conn, err = to.Reuse(ctx, pg.WayFor(l.store.Pooled, l.store.Admin != nil), "store of "+l.store.Key)
	if err != nil {
		return err
	}
	l.learned = learnedOn(l.conn)
	if l.conn.PgConn().ParameterStatus("in_hot_standby") == "on" { // what it has may be out of date
		_ = l.conn.Close(ctx)
		return replication.ErrInRecovery
	}
	return nil
}

// set changes a setting that only avoids slow plans, unless other clients may get the session.
func (l *link) set(ctx context.Context, sql string) (err error) {
	if !l.store.Pooled {
		pg.ForbidReuse(l.conn)
		_, err = l.conn.Exec(ctx, sql)
	}
	return err
}

// findTables fails with errNoTables unless the tables exist now.
func (l *link) findTables(ctx context.Context) error {
	return l.use(ctx, func(ctx context.Context) error {
		l.checked = false
		return l.checkVersion(ctx)
	})
}

// checkVersion takes an empty table for version 1, because a dump of the structure and a test's cleanup leave it so. It inserts no row, which
// could collide at a subscriber that copies the row.
func (l *link) checkVersion(ctx context.Context) error {
	if l.checked {
		return nil
	}
	var found int
	err := l.transact(ctx, "select coalesce(max(version), 1) from walferry_state.version", nil, []any{&found}, nil)
	switch {
	case sqlState(err) == pgerrcode.UndefinedTable:
		return errNoTables
	case err == nil && found != version:
		return fmt.Errorf("%w: %d, and this walferry knows %d", errVersion, found, version)
	}
	l.checked = err == nil
	return err
}

// Close interrupts a statement in progress, and gives up the connection. No statement can follow.
func (l *link) Close() {
	l.closeOnce.Do(func() { close(l.closed) })
	l.turn <- struct{}{}
	defer func() { <-l.turn }()
	if l.conn != nil {
		pg.Release(l.conn)
		l.conn = nil
	}
}

// target returns where walferry's own role connects.
func (s Store) target(ctx context.Context) (pg.Target, error) {
	if !s.Elsewhere {
		return s.Server.Target(ctx)
	}
	cfg, err := s.Config()
	return s.Server.To(cfg), err
}
