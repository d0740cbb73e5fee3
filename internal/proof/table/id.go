package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/replication"
)

// WithID narrows q to the rows with that id, in a way that can use an index. possible is false if the type of the
// column has no such value. The Snapshot stays usable after a missing privilege.
func (s *Snapshot) WithID(ctx context.Context, q Query, id string) (_ Query, possible bool, err error) {
	q.Where = column(q.Table.Columns[decode.RoleID].Name) + " = " + replication.QuoteLiteral(id)
	if skips, err := s.Skips(ctx, q); skips || err != nil {
		return q, false, err
	}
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

// WithKey narrows q to the rows whose aggregate ID is key. If it is a bytea, key may have its bytes, so a few other
// rows may be among them.
func WithKey(q Query, key []byte) Query {
	texts := replication.QuoteLiteral(fmt.Sprintf(`\x%x`, key))
	if utf8.Valid(key) && bytes.IndexByte(key, 0) < 0 {
		texts += ", " + replication.QuoteLiteral(string(key))
	}
	q.Where = "format('%s', " + column(q.Table.Columns[decode.RoleAggregateID].Name) + ") in (" + texts + ")"
	return q
}

var uuid = regexp.MustCompile(`(?i)^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// SameID reports whether two texts are the same id. A UUID may be in either case.
func SameID(a, b string) bool { return a == b || (strings.EqualFold(a, b) && uuid.MatchString(a)) }
