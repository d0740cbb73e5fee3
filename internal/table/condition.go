package table

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/hint"
	"github.com/walferry/walferry/replication"
)

// enclosed returns a condition as one SQL expression. The line break ends a comment.
func enclosed(condition string) string { return "(" + condition + "\n)" }

// Others returns the query for the rows that q.Where leaves out, including those for which it is NULL.
func (q Query) Others() Query {
	q.Where = enclosed(q.Where) + " is not true"
	return q
}

// CheckWhere fails unless q.Where is one condition on the rows of its table. Postgres parses it with and without parentheses, as a single statement: so
// it cannot end the statements that it becomes a part of.
func (s *Snapshot) CheckWhere(ctx context.Context, q Query) error {
	for _, sql := range []string{s.from(q, false), " from " + tableName(q.Table) + " as t where " + q.Where} {
		_, err := s.conn.PgConn().Prepare(ctx, "", "select"+sql, nil)
		if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code != "42501" && refused.Code != replication.LockNotAvailable {
			return hint.Errorf("write it as after WHERE, with the columns of the table, such as status = 'pending'. It applies to each outbox table",
				"the condition does not fit table %s: %s", tableName(q.Table), replication.Redact(refused).Message)
		}
		if err != nil {
			return s.failed(ctx, q, err)
		}
	}
	return nil
}

// statusSQL finds a column whose name says that a polling relay notes in it what it has sent, and returns an example of a condition for the other rows.
const statusSQL = `/* walferry:status */ select attname::text, case typcategory when 'B' then 'NOT ' || quote_ident(attname) else quote_ident(attname) ||
		case typcategory when 'D' then ' IS NULL' when 'N' then ' = 0' else ' = ''pending''' end end
	from pg_catalog.pg_attribute join pg_catalog.pg_type t on t.oid = atttypid
	join pg_catalog.pg_class c on c.oid = attrelid join pg_catalog.pg_namespace s on s.oid = relnamespace
	where nspname = $1 and relname = $2 and attnum > 0 and not (typcategory = 'D' and attnotnull) and replace(lower(attname), '_', '') ~
		'^((outbox|message|event|delivery|publish|send)?(status|state)(name)?|(is)?(published|processed|sent|delivered|dispatched|completed|completion)(at|on|date|time)?(utc)?)$'
	order by attnum limit 1`

// Status is a column in which a polling relay seems to note which rows it has sent.
type Status struct {
	Column  string // "" if there is none
	Pending string // an example of a condition for the rows that were not sent
}

// FindStatus looks for the Status of a table by the names of its columns. It needs no right on the table.
func FindStatus(ctx context.Context, conn *pgx.Conn, schema, name string) (s Status, err error) {
	if err := conn.QueryRow(ctx, statusSQL, schema, name).Scan(&s.Column, &s.Pending); err != nil && !errors.Is(err, pgx.ErrNoRows) {
		return s, fmt.Errorf("read the columns of table %s.%s: %w", schema, name, err)
	}
	return s, nil
}
