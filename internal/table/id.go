package table

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/replication"
)

// WithID narrows q to the rows with that id, in a way that can use an index. possible is false if the type of the column has no such value.
// The Snapshot stays usable after a missing privilege.
func (s *Snapshot) WithID(ctx context.Context, q Query, id string) (_ Query, possible bool, err error) {
	q.Where = column(q.Table.Columns[decode.RoleID].Name) + " = " + replication.QuoteLiteral(id)
	if _, err := s.conn.Exec(ctx, "savepoint walferry_id"); err != nil {
		return q, false, s.failed(ctx, q, err)
	}
	_, err = s.conn.Exec(ctx, "select"+s.from(q, false)+" limit 0")
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if ok {
		_, _ = s.conn.Exec(ctx, "rollback to walferry_id") // if it fails, so does the next statement
	}
	switch {
	case ok && strings.HasPrefix(refused.Code, "22"): // a data exception
		return q, false, nil
	case err != nil:
		return q, false, s.failed(ctx, q, err)
	}
	return q, true, nil
}
