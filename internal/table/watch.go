package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// ErrGaveWay is the cause of an error if a read was ended because other sessions had to wait for it.
var ErrGaveWay = errors.New("the read has given way to other sessions")

const (
	// maxWait is how long sessions may wait behind a statement that waits for a read.
	maxWait = 3 * time.Second
	// lookEvery is the time between two queries of pg_locks. A read that ends sooner needs no second connection.
	lookEvery = 500 * time.Millisecond
	// lookTimeout limits one such query, and an attempt to connect.
	lookTimeout = 10 * time.Second
	// reconnectAfter is the pause after either has failed.
	reconnectAfter = 2 * time.Second
	// cancelTimeout limits a cancel request.
	cancelTimeout = 500 * time.Millisecond
)

// Connect opens another connection to the server that is read. Any role will do.
type Connect func(context.Context) (*pgx.Conn, error)

// GivingWay calls read, which uses the open transaction of conn. If that keeps others waiting, it closes conn and
// returns ErrGaveWay, as a Snapshot does.
func GivingWay(ctx context.Context, conn *pgx.Conn, connect Connect, read func() error) error {
	w, err := startWatch(ctx, conn, connect)
	if err != nil {
		return err
	}
	err = read()
	w.stop()
	return cmp.Or(w.err(), err)
}

// watch ends a transaction that keeps others waiting. The lock of a read blocks only DDL. But Postgres queues each
// later reader and writer behind that DDL.
//
// It has its own goroutine and connection, because the reader may be in a long statement, or blocked by its output.
// While it gets no connection, or the process needs that for something else, the read continues.
type watch struct {
	reader  *pgconn.PgConn
	pid     int // of the reader's backend; a pooler invents the one that it tells its client
	connect Connect

	cancel  context.CancelFunc
	done    chan struct{}
	gaveWay atomic.Pointer[hint.Error]
}

// startWatch watches the open transaction of conn until stop is called, even if ctx ends before that.
func startWatch(ctx context.Context, conn *pgx.Conn, connect Connect) (*watch, error) {
	w := &watch{reader: conn.PgConn(), connect: connect, done: make(chan struct{})}
	if err := conn.QueryRow(ctx, `/* walferry:reader */ select pg_backend_pid()`).Scan(&w.pid); err != nil {
		return nil, fmt.Errorf("read the process ID of the connection: %w", err)
	}
	ctx, w.cancel = context.WithCancel(context.WithoutCancel(ctx))
	go w.run(ctx, pg.TargetOf(conn))
	return w, nil
}

func (w *watch) stop() {
	w.cancel()
	<-w.done
}

// err returns why the watch has ended the transaction, or nil.
func (w *watch) err() error {
	if e := w.gaveWay.Load(); e != nil {
		return e
	}
	return nil
}

func (w *watch) run(ctx context.Context, cfg pg.Target) {
	defer close(w.done)
	for pause := lookEvery; sleep(ctx, pause); pause = reconnectAfter {
		var ddl int
		err := cfg.Optional(ctx, func(ctx context.Context) (err error) {
			ddl, err = w.awaitBlocked(ctx)
			return err
		})
		if err == nil {
			w.giveWay(ctx, ddl)
			return
		}
	}
}

// awaitBlocked returns when sessions have waited for too long, with the process ID of the statement before them.
func (w *watch) awaitBlocked(ctx context.Context) (ddl int, _ error) {
	connecting, cancel := context.WithTimeout(ctx, lookTimeout)
	conn, err := w.connect(connecting)
	cancel()
	if err != nil {
		return 0, err
	}
	defer pg.Disconnect(ctx, conn)
	// The time counts from the first session, because each may reach a timeout of its own before our limit.
	var since time.Time
	for {
		q, err := w.look(ctx, conn)
		switch {
		case err != nil:
			return 0, err
		case q.ddl == 0:
			since = time.Time{}
		case q.blocked > 0 && since.IsZero():
			since = time.Now().Add(-time.Duration(q.waitedMillis) * time.Millisecond)
		}
		if q.blocked > 0 && time.Since(since) >= maxWait {
			return q.ddl, nil
		}
		if !sleep(ctx, lookEvery) {
			return 0, ctx.Err()
		}
	}
}

// queue describes the sessions that wait for the reader.
type queue struct {
	ddl          int   // the process ID of a session that waits directly, or 0
	blocked      int   // how many sessions that count wait behind such sessions
	waitedMillis int64 // the longest wait of these
}

// queueSQL returns the queue of process $1, or no row on a standby. Any role sees the columns that it reads.
// pg_blocking_pids is costly, so waits for rows alone do not cause a call.
//
// Each session behind the DDL counts, except autovacuum, and walferry's audit, keep and commands. These have the
// application_name walferry, and a poller has another. But the poller and the services may share a name that the DSN
// sets, or that a pooler leaves in a session: $2 is true without a pooler. A session with such a name counts if it
// writes, or if the database may be polled.
const queueSQL = `/* walferry:queue */ with recursive locks as materialized (select * from pg_catalog.pg_locks),
	waiting as materialized (select pid, waitstart, pg_blocking_pids(pid) as blockers from locks
		where not granted and exists (select from locks where not granted and locktype in ('relation', 'virtualxid'))),
	ddl as (select pid from waiting where $1::int = any(blockers)),
	behind as (select pid from ddl union select w.pid from waiting w join behind b on b.pid = any(w.blockers))
	select coalesce((select min(pid) from ddl), 0) as ddl, count(*) as blocked,
		coalesce(1000 * extract(epoch from clock_timestamp() - min(waitstart)), 0)::bigint as waited_millis
	from waiting join pg_catalog.pg_stat_activity using (pid)
	where pid in (select pid from behind except select pid from ddl) and usesysid is not null and case
		when application_name = 'walferry' and $2::boolean then false
		when (usename, application_name) = (session_user, current_setting('application_name')) then
			pid in (select pid from locks where mode in ('RowExclusiveLock', 'RowShareLock'))
			or to_regnamespace('walferry_poll') is not null
		else true end
	having not pg_is_in_recovery()`

// look reads the queue. It leaves a transaction open, so that a pooler keeps a session for the watch when waiting
// writers fill its pool. While nothing waits, that transaction is replaced, so that other clients get their turn.
func (w *watch) look(ctx context.Context, conn *pgx.Conn) (q queue, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	if err := keepSession(ctx, conn); err != nil {
		return q, err
	}
	direct := uint32(w.pid) == w.reader.PID()
	if err := conn.QueryRow(ctx, queueSQL, w.pid, direct).Scan(&q.ddl, &q.blocked, &q.waitedMillis); err != nil {
		return q, err
	}
	if q.ddl != 0 { // a transaction would keep its first view of pg_stat_activity
		_, err = conn.Exec(ctx, `/* walferry:queue-again */ select pg_stat_clear_snapshot()`)
		return q, err
	}
	if _, err := conn.Exec(ctx, "commit"); err != nil {
		return q, err
	}
	return q, keepSession(ctx, conn)
}

// keepSession begins a transaction unless one is open.
func keepSession(ctx context.Context, conn *pgx.Conn) error {
	const idle = 'I'
	if conn.PgConn().TxStatus() != idle {
		return nil
	}
	_, err := conn.Exec(ctx, "begin isolation level read committed; "+searchpath.Fixed+pg.LocalSettings(map[string]string{"jit": "off"}))
	return err
}

// giveWay ends the reader's connection. Unlike pg_terminate_backend, this needs no privilege.
//
// A backend notices a closed socket only when it uses the socket, so its statement is cancelled too. A pooler passes
// that request on only while the client is connected. The second request is for a statement that began in between.
func (w *watch) giveWay(ctx context.Context, ddl int) {
	w.gaveWay.Store(&hint.Error{
		Err: ErrGaveWay,
		Reason: fmt.Sprintf("stopped reading the outbox so that reads and writes can continue: a statement of process %d, such as ALTER TABLE, "+
			"was waiting for this read, and other sessions had waited behind it for %s", ddl, maxWait),
		Hint: "run the command again when the migration has ended. It may repeat what it has published so far",
	})
	cancelStatement := func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
		defer cancel()
		_ = w.reader.CancelRequest(ctx) // if this fails, the transaction ends with its statement
	}
	cancelStatement()
	_ = w.reader.Conn().Close() // the reader may have closed it already
	cancelStatement()
}

// sleep reports whether the time has passed before ctx has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
