package table

import (
	"context"
	"strconv"
	"strings"

	"github.com/walferry/walferry/internal/lib/searchpath"
)

// Property is an SQL condition on a row t, and the variable that gets its value. NULL counts as false.
type Property struct {
	SQL   string
	Holds *bool
}

// CountBy counts the rows of q for each combination of properties that occurs, in one scan. It sets their variables
// before each call of visit.
func (s *Snapshot) CountBy(ctx context.Context, q Query, properties []Property, visit func(rows int64)) error {
	only, err := s.lock(ctx, q)
	if err != nil {
		return s.failed(ctx, q, err)
	}
	var n int64
	var groups []string
	sql := "select count(*)"
	targets := []any{&n}
	for _, p := range properties {
		sql += ", " + enclosed(p.SQL) + " is true"
		targets = append(targets, p.Holds)
		groups = append(groups, strconv.Itoa(len(targets)))
	}
	sql += s.from(q, only) + " group by " + strings.Join(groups, ", ")
	_, err = searchpath.ForEachRow(ctx, s.conn, sql, nil, targets, func() error {
		visit(n)
		return nil
	})
	if err != nil {
		return s.failed(ctx, q, err)
	}
	return nil
}
