package pgstate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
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

// Most values rarely change, and some are large. So each read gets the hashes of all present values, but only the contents that the
// previous read did not have. The hashes cover keys and contents, so the result is also right after a restore.

// group is values that have one hash: the index entries of a day, or any other value alone.
type group struct {
	keys     []string
	contents [][]byte
}

// groups are the result of a read, by hash. They are never changed.
type groups map[string]group

// groupsSQL selects the groups of owner $1, without the keys and contents of those whose hashes are in $2. The keys of the index begin
// with $3, and are included if $4 is true.
const groupsSQL = `select hash, case when known is null then keys end, case when known is null then contents end from (
	select array_agg(key order by key) as keys, array_agg(value order by key) as contents,
		left(encode(sha256(string_agg(sha256(textsend(key)) || sha256(value), '' order by key)), 'base64'), 22) as hash
	from walferry_state.checkpoints where owner = $1 and ($4 or not starts_with(key, $3))
	group by case when starts_with(key, $3) then left(key, length($3 || 'YYYY-MM-DD')) else key end
) g left join unnest($2::text[]) as known on known = hash`

// read returns all values.
func (l *link) read(ctx context.Context) (state.Values, error) {
	return l.readBy(ctx, l.query, &l.store.Watch.lastRead, true)
}

// readBy reads the values with query or peek. It takes the unchanged ones from last, and then replaces last.
func (l *link) readBy(ctx context.Context, run func(context.Context, string, []any, []any, func()) error,
	last *atomic.Pointer[groups], withIndex bool,
) (state.Values, error) {
	var known groups
	if before := last.Load(); before != nil {
		known = *before
	}
	var hash string
	var row group
	found := groups{}
	values := state.Values{}
	args := []any{l.store.Key, slices.Collect(maps.Keys(known)), state.Index.Key("").Of(l.store.Key), withIndex}
	err := run(ctx, groupsSQL, args, []any{&hash, &row.keys, &row.contents}, func() {
		g, unchanged := known[hash]
		if !unchanged {
			g = row
		}
		found[hash] = g
		for i, key := range g.keys {
			values[key] = bytes.Clone(g.contents[i])
		}
	})
	if err == nil {
		last.Store(&found)
	}
	return values, unlessMissing(err)
}

// transactionModes apply to each transaction of the store, also to one that only reads.
//
// Providers turn default_transaction_read_only on when the disk is nearly full. The slot's WAL may be the cause, and only a checkpoint frees it.
const transactionModes = "isolation level read committed, read write"

// onPrimary begins each statement. Pgpool-II would send a SELECT to a standby even in a transaction that is READ WRITE, and an outdated
// standby may lack a dead letter.
const onPrimary = "/*NO LOAD BALANCE*/ "

// transact runs one statement in a transaction. BEGIN, the statement and COMMIT are sent together, so Postgres never waits for the client
// while it holds a lock. The caller has its turn.
func (l *link) transact(ctx context.Context, sql string, args, targets []any, each func()) error {
	sql = onPrimary + sql
	statement, params, err := l.bind(ctx, sql, args)
	if err != nil {
		return err
	}
	opening := []string{"begin " + transactionModes}
	if setPath := searchpath.FixedIfNeeded(l.conn); setPath != "" {
		opening = append(opening, setPath)
	}
	var batch pgconn.Batch
	for _, text := range opening {
		batch.ExecParams(text, nil, nil, nil, nil)
	}
	batch.ExecParams(sql, params.ParamValues, statement.ParamOIDs, params.ParamFormats, params.ResultFormats)
	batch.ExecParams("commit", nil, nil, nil, nil)

	conn := l.conn.PgConn()
	results := conn.ExecBatch(ctx, &batch)
	scanErr := l.scan(results, len(opening), targets, each)
	err = cmp.Or(results.Close(), scanErr)
	if conn.IsClosed() || conn.TxStatus() == idle {
		return err
	}
	if conn.Exec(ctx, "rollback").Close() != nil { // after an error, Postgres has skipped the COMMIT
		_ = conn.Close(ctx) // the next statement connects again
	}
	return err
}

// execute is transact without BEGIN and COMMIT.
func (l *link) execute(ctx context.Context, sql string, args, targets []any, each func()) error {
	sql = onPrimary + sql
	statement, params, err := l.bind(ctx, sql, args)
	if err != nil {
		return err
	}
	result := l.conn.PgConn().ExecParams(ctx, sql, params.ParamValues, statement.ParamOIDs, params.ParamFormats, params.ResultFormats)
	return l.scanRows(result, targets, each)
}

// bind encodes the arguments of a statement.
func (l *link) bind(ctx context.Context, sql string, args []any) (*pgconn.StatementDescription, *pgx.ExtendedQueryBuilder, error) {
	if len(args) == 0 { // this saves a round trip. The results are then text
		return &pgconn.StatementDescription{}, &pgx.ExtendedQueryBuilder{}, nil
	}
	statement, err := l.describe(ctx, sql)
	if err != nil {
		return nil, nil, err
	}
	params := &pgx.ExtendedQueryBuilder{}
	return statement, params, params.Build(l.conn.TypeMap(), statement, args)
}

// idle is the status of a connection outside of a transaction.
const idle = 'I'

// describe returns the types of a statement's parameters and columns. It leaves no prepared statement in the session, which a pooler may share.
func (l *link) describe(ctx context.Context, sql string) (*pgconn.StatementDescription, error) {
	if statement, ok := l.described[sql]; ok {
		return statement, nil
	}
	statement, err := l.conn.PgConn().Prepare(ctx, "", sql, nil)
	if err == nil {
		l.described[sql] = statement
	}
	return statement, err
}

// scan reads the rows of the statement that follows skip others. If there is no such result, results.Close returns the error.
func (l *link) scan(results *pgconn.MultiResultReader, skip int, targets []any, each func()) error {
	if !results.NextResult() {
		return nil
	}
	for range skip {
		if _, err := results.ResultReader().Close(); err != nil || !results.NextResult() {
			return err
		}
	}
	return l.scanRows(results.ResultReader(), targets, each)
}

func (l *link) scanRows(result *pgconn.ResultReader, targets []any, each func()) error {
	rows := pgx.RowsFromResultReader(l.conn.TypeMap(), result)
	_, err := pgx.ForEachRow(rows, targets, func() error {
		if each != nil {
			each()
		}
		return nil
	})
	return err
}

// countEarlier includes the letters that an earlier version has added without counting them.
func (l *link) countEarlier(ctx context.Context) error {
	return l.query(ctx, `with counted as (insert into walferry_state.writers as w
			select owner, `+countJob+`, count(*) from walferry_state.dead_letters where owner = $1 group by owner
			on conflict (owner, job) do update set epoch = excluded.epoch where w.epoch < excluded.epoch)
		select `+durably, []any{l.store.Key}, []any{nil}, nil)
}

func (l *link) explain(err error) error {
	if err == nil {
		return nil
	}
	return &storeError{l.store, l.role, err}
}

// create creates the tables if they are missing. check, if not nil, may refuse that.
func (l *link) create(ctx context.Context, check func(context.Context) error, did func(string)) error {
	if err := l.findTables(ctx); !errors.Is(err, errNoTables) {
		return err
	}
	if check != nil {
		if err := l.use(ctx, check); err != nil {
			return err
		}
	}
	err := l.script(ctx, tablesSQL)
	if sqlState(err) == pgerrcode.InsufficientPrivilege {
		return l.explain(fmt.Errorf("%w, and cannot be created: %w", errNoTables, errors.Unwrap(err)))
	}
	if err == nil {
		did("created the tables of " + l.store.Place())
	}
	return err
}

// refusePublished fails if the tables would stop somebody's subscribers. Only Prepare creates them then, because its callers ask a person.
func (l *link) refusePublished(ctx context.Context) error {
	publications, err := l.store.ForeignPublications(ctx, l.conn, "walferry_state")
	if len(publications) > 0 {
		return fmt.Errorf("%w, and %w: %s", errNoTables, errForeign, strings.Join(publications, ", "))
	}
	return err
}

// checkRights fails unless walferry's own role may write to the tables.
func (l *link) checkRights(ctx context.Context) error {
	var may bool
	err := l.query(ctx, `select has_schema_privilege($1::name, 'walferry_state', 'USAGE')
			and has_table_privilege($1::name, 'walferry_state.version', 'SELECT') and bool_and(has_table_privilege($1::name, 'walferry_state.' || t, p))
		from unnest('{writers,checkpoints,dead_letters}'::text[]) t, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p`, []any{l.role}, []any{&may}, nil)
	if err == nil && !may {
		return l.explain(errRights)
	}
	return err
}

// look gives the Watch a signature of the transactions that wrote the values. It reports whether a command waits for a checkpoint.
func (l *link) look(ctx context.Context) (hurried bool, err error) {
	var signature string
	var standby bool
	err = l.peek(ctx, `select concat(count(*), ' ', sum(hashtextextended(xmin::text, 0))), not pg_try_advisory_xact_lock(`+hurryLock+`), pg_is_in_recovery()
		from walferry_state.checkpoints where owner = $1`, []any{l.store.Key}, []any{&signature, &hurried, &standby}, nil)
	switch {
	case err != nil:
		return false, err
	case standby: // a pooler has led the session there
		return false, l.explain(replication.ErrInRecovery)
	}
	l.store.Watch.note(signature)
	return hurried, nil
}
