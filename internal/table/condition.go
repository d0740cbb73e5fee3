package table

import (
	"context"
	"errors"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

// enclosed returns a condition as one SQL expression. The line break ends a comment.
func enclosed(condition string) string { return "(" + condition + "\n)" }

// CheckWhere fails unless q.Where is one condition on the rows of its table. Postgres parses it with and without
// parentheses, as a single statement: so it cannot end the statements that it becomes a part of.
func (s *Snapshot) CheckWhere(ctx context.Context, q Query) error {
	if skips, err := s.Skips(ctx, q); skips || err != nil {
		return err
	}
	if _, err := s.conn.Exec(ctx, searchpath.OfRole(s.conn)); err != nil {
		return s.failed(ctx, q, err)
	}
	defer func() { _, _ = s.conn.Exec(ctx, searchpath.Fixed) }() // if it fails, so does the next statement
	for _, sql := range []string{s.from(q, false), " from " + tableName(q.Table) + " as t where " + q.Where} {
		_, err := s.conn.PgConn().Prepare(ctx, "", "select"+sql, nil)
		if s.Err() != nil {
			return s.Err()
		}
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code != pgerrcode.InsufficientPrivilege && refused.Code != pgerrcode.LockNotAvailable {
			return hint.Errorf("write it as after WHERE, with the columns of the table, such as status = 'pending'. It applies to each outbox table",
				"the condition does not fit table %s: %s", tableName(q.Table), replication.Redact(refused).Message)
		}
		if err != nil {
			return s.failed(ctx, q, err)
		}
	}
	return nil
}
