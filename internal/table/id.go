package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
)

// WithID narrows q to the rows with that id, in a way that can use an index. possible is false if the type of the
// column has no such value. The Snapshot stays usable after a missing privilege.
func (s *Snapshot) WithID(ctx context.Context, q Query, id string) (_ Query, possible bool, err error) {
	q.Where = column(q.Table.Columns[decode.RoleID].Name) + " = " + pg.QuoteLiteral(id)
	if skips, err := s.Skips(ctx, q); skips || err != nil {
		return q, false, err
	}
	switch _, err := s.try(ctx, q); {
	case isNoValue(err):
		return q, false, nil
	case err != nil:
		return q, false, s.failed(ctx, q, err)
	}
	return q, true, nil
}

// isNoValue matches the error for a text that is no value of a type.
var isNoValue = match.SQLClass(pgerrcode.DataException)

// try runs q without reading a row. If Postgres refuses it, try returns the SQLSTATE, and the Snapshot stays usable.
func (s *Snapshot) try(ctx context.Context, q Query) (code string, _ error) {
	if _, err := s.conn.Exec(ctx, "savepoint walferry_id"); err != nil {
		return "", err
	}
	err := searchpath.Exec(ctx, s.conn, "select"+s.from(q, false)+" limit 0")
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		_, _ = s.conn.Exec(ctx, "rollback to walferry_id") // if it fails, so does the next statement
		return refused.Code, err
	}
	return "", err
}

// WithKey narrows q to the rows whose aggregate ID is key, in a way that can use an index. If it is a bytea, key may
// have its bytes, so a few other rows may be among them. The Snapshot stays usable after a missing privilege.
func WithKey(ctx context.Context, s *Snapshot, q Query, key []byte) (Query, error) {
	texts := []string{pg.QuoteLiteral(fmt.Sprintf(`\x%x`, key))}
	if utf8.Valid(key) && bytes.IndexByte(key, 0) < 0 {
		texts = append(texts, pg.QuoteLiteral(string(key)))
	}
	aggregateID := column(q.Table.Columns[decode.RoleAggregateID].Name)
	q.Where = "pg_catalog.format('%s', " + aggregateID + ") in (" + strings.Join(texts, ", ") + ")"
	if skips, err := s.Skips(ctx, q); skips || err != nil {
		return q, err
	}
	equalities := []string{"false"}
	for _, text := range texts {
		equality := aggregateID + " = " + text
		switch code, err := s.try(ctx, Query{Table: q.Table, Where: equality}); {
		case err == nil:
			equalities = append(equalities, equality)
		case isNoValue(err): // no row has this text
		case code == "", code == pgerrcode.InsufficientPrivilege, code == pgerrcode.LockNotAvailable:
			return q, s.failed(ctx, q, err)
		default: // a type such as json cannot be compared with a literal, so only its text is
			return q, nil
		}
	}
	return q.And(strings.Join(equalities, " or ")), nil
}

// WithLaterOfKeys returns a query for the rows of chosen, and for each row of all that follows one
// of those with the same aggregate ID. chosen must select a part of the rows of all.
func (s *Snapshot) WithLaterOfKeys(ctx context.Context, all, chosen Query) (Query, error) {
	only, err := s.only(ctx, all)
	if err != nil {
		return all, s.failed(ctx, all, err)
	}

	key := "pg_catalog.format('%s', " + column(all.Table.Columns[decode.RoleAggregateID].Name) + `) collate "C"`
	order := s.orderKeys(all)[0]
	terms := []sortKey{{sql: key}, order}
	firstOfEachKey := "select distinct on (" + key + ") " + key + ", " + order.sql + s.from(chosen, only) +
		orderBy(terms, func(i int) string { return terms[i].sql })

	sortsAsNull := order.sql + " is null" // a NULL is after every value
	if order.nullsFirst {
		sortsAsNull = "f.place is null"
	}
	follows := "f.key = " + key + " and (" + order.sql + " operator(pg_catalog.>=) f.place or " + sortsAsNull + ")"
	return all.And("exists (select from (" + firstOfEachKey + ") as f(key, place) where " + follows + ")"), nil
}

var uuid = regexp.MustCompile(`(?i)^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// SameID reports whether two texts are the same id. A UUID may be in either case.
func SameID(a, b string) bool { return a == b || (strings.EqualFold(a, b) && uuid.MatchString(a)) }
