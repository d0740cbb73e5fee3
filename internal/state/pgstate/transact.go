package pgstate

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/searchpath"
)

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
