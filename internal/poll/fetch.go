package poll

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/prepared"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// selection is a query for the rows of a batch.
type selection struct {
	plan      string // the statements that precede it
	head      string // the first columns, which identify a row
	rest      string // its clauses from FROM on, without LIMIT
	withParts bool   // the table's Parts are read too
}

// fetched is what the transaction of a selection has found besides the rows.
type fetched struct {
	more     bool // there may be more rows
	snapshot string
	parts    Parts // nil unless the selection asks for them
}

// The columns of guardSQL after the first.
const (
	guardIntact = iota + 1
	guardSnapshot
	guardParts
)

// guardSQL returns the statement between the table's lock and the read. It divides by zero if the lease has ended, or if the name is now that
// of another table.
func (r *reader) guardSQL(c *cursor, withParts bool) string {
	parts := "null"
	if withParts {
		parts = c.partsSQL()
	}
	return fmt.Sprintf("select 1 / (%s and %s)::int as guard, %s, pg_current_snapshot(), %s",
		r.held, c.keepsName(), table.Intact(c.OID, c.partitioned()), parts)
}

// fetch runs a query for up to c.limit rows, and copies as many as fit into b.
func (r *reader) fetch(ctx context.Context, c *cursor, b *batch, s selection) (got fetched, err error) {
	columns := c.Query.Table.Columns
	selected := s.head
	heads := strings.Count(s.head, ",") + 1
	v := r.spare()
	for i, col := range columns {
		if _, exists := c.Columns[col.Name]; exists && columns.Index(col.Name) == i {
			v.columns, selected = append(v.columns, i), selected+", "+column(col.Name)
		}
	}
	b.values, v.types = v, make([]decode.Type, len(columns))
	guardSQL, _ := prepared.Statement(ctx, r.conn, r.guardSQL(c, s.withParts))
	r.rows = table.Abridger{Large: r.Large, Heads: heads}
	defer func() { r.rows.Large = table.Large{} }()
	lock := "select from " + c.from() + " limit 0;"
	read := fmt.Sprintf("; select %s%s limit %d", selected, s.rest, c.limit)
	results := r.conn.PgConn().Exec(ctx, also(reading, searchpath.OfRoleCall(r.conn))+s.plan+lock+guardSQL+read)
	var guard [][]byte
	sent := 0
	for results.NextResult() {
		switch result := results.ResultReader(); {
		case guard != nil:
			sent = r.copyRows(result, c, b, heads)
		case len(result.FieldDescriptions()) > 0 && result.FieldDescriptions()[0].Name == "guard":
			if rows := result.Read().Rows; len(rows) > 0 {
				guard = rows[0]
			}
		default:
			_, _ = result.Close() // results.Close returns the error
		}
	}
	switch err := results.Close(); {
	case guard != nil && !isTrue(guard[guardIntact]):
		return fetched{}, table.ErrRewritten
	case err == nil:
		got.more = sent == c.limit || sent > len(b.rows)
	case guard == nil && match.SQLState(pgerrcode.DivisionByZero)(err):
		return fetched{}, ErrLost
	case guard == nil || !replication.CannotSend(err):
		return fetched{}, err
	case len(b.rows) == 0:
		return fetched{}, r.unsendable(ctx, c, s.plan, "select t.tableoid, t.ctid"+s.rest+" limit 1", err)
	default: // the next query begins with the row that has failed
		got.more = true
	}
	got.snapshot = string(guard[guardSnapshot])
	if s.withParts {
		if got.parts, err = parseParts(guard[guardParts]); err != nil {
			return fetched{}, err
		}
	}
	if err := r.awaitFlush(ctx, b.rows, got.snapshot); err != nil {
		return fetched{}, err
	}
	if sent > len(b.rows) {
		c.limit = max(len(b.rows), 1)
	} else if sent == c.limit && len(v.data) < batchBytes/2 {
		c.limit = min(2*c.limit, r.db.Batch)
	}
	if len(b.rows) == 0 {
		r.recycle(b)
	}
	return got, nil
}

// copyRows copies as many rows of a result as fit into b, and returns how many the server has sent. The others are read again.
func (r *reader) copyRows(result *pgconn.ResultReader, c *cursor, b *batch, heads int) (sent int) {
	fields, v := result.FieldDescriptions(), b.values
	for i := heads; i < len(fields); i++ {
		v.types[v.columns[i-heads]] = decode.Type{OID: fields[i].DataTypeOID, Modifier: fields[i].TypeModifier}
	}
	seed := uint64(crc32.ChecksumIEEE([]byte(c.Name())))
	for ; result.NextRow(); sent++ {
		if len(v.data) >= batchBytes {
			continue
		}
		row, cut := table.CutOf(result.Values(), len(fields))
		id := parseRowID(row[:heads])
		name := id.name(row[heads:], cut, seed)
		b.add(id, name, row[heads:], cut)
	}
	return sent
}

// unsendable names the row that Postgres has failed to send. sql selects its place, and cause is an error of replication.CannotSend.
func (r *reader) unsendable(ctx context.Context, c *cursor, plan, sql string, cause error) error {
	rows, err := c.query(ctx, r.conn, plan, sql)
	if err != nil || len(rows) == 0 {
		return cmp.Or(err, ErrChanged)
	}
	refused, _ := errors.AsType[*pgconn.PgError](cause)
	advice := "correct the row or delete it, and start walferry again: no dead letter can be made of it"
	if match.InternalError(cause) {
		advice = hint.MayPass + ". Only if the log shows damaged data, " + advice
	}
	reason := fmt.Sprintf("Postgres cannot send the row of table %s with tableoid %s and ctid '%s' (SQLSTATE %s)",
		c.SQLName(), rows[0][0], rows[0][1], refused.Code)
	return &hint.Error{Reason: reason, Hint: advice, Err: source.ErrAnswered}
}

// spare returns empty values, with the memory of earlier ones if there are any.
func (p *Poller) spare() *values {
	select {
	case v := <-p.used:
		return &values{data: v.data[:0], ends: v.ends[:0]}
	default:
		return &values{data: []byte{}} // so that no empty value is nil
	}
}

func (p *Poller) recycle(b *batch) {
	if cap(b.values.data) <= 4*batchBytes {
		select {
		case p.used <- b.values:
		default:
		}
	}
	b.values = nil
}
