package table

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Match describes a table that a pattern has found. Unlike a table that the configuration names, it may be dropped at
// any time. A named table has the zero Match.
type Match struct {
	OID uint32
	// Unfit, if not nil, says why the role cannot read the rows as events: a column or a privilege is missing, or
	// row-level security applies. No command may then account for them.
	Unfit error
	// Incomplete is Unfit if a column of the events is missing, and otherwise nil. Only this reason matters for work
	// that needs no SELECT for walferry's role, such as setting up the stream, or pruning as an administrator.
	Incomplete error
}

// Dropped reports whether the table no longer exists under any name. It goes by the present catalog, whatever a
// transaction's snapshot sees. It is false for a named table, and if Postgres does not answer.
func (m Match) Dropped(ctx context.Context, conn *pgx.Conn) bool {
	return m.holds(ctx, conn, `/* walferry:dropped */ select pg_table_is_visible(%d) is null`)
}

// Empty is like Dropped, but is also true if the table has no pages. It needs no privilege.
func (m Match) Empty(ctx context.Context, conn *pgx.Conn) bool {
	return m.holds(ctx, conn, `/* walferry:pages */ select coalesce(sum(pg_relation_size(relid)), 0) = 0
		from (select %d::oid union select relid from pg_partition_tree(%[1]d::oid)) as tree(relid)`)
}

func (m Match) holds(ctx context.Context, conn *pgx.Conn, format string) (yes bool) {
	if m.OID == 0 {
		return false
	}
	err := conn.QueryRow(ctx, fmt.Sprintf(format, m.OID), pgx.QueryExecModeSimpleProtocol).Scan(&yes)
	return err == nil && yes
}

// errSkipped says that a query selects no rows, and that its table must not be named in a statement.
var errSkipped = errors.New("the table is skipped")

// Skips reports whether q selects no rows because of its Match. Otherwise a match is locked, so that it cannot be
// dropped any more. The methods that read rows need no call of Skips.
func (s *Snapshot) Skips(ctx context.Context, q Query) (bool, error) {
	if q.Match.OID == 0 {
		return false, nil
	}
	if _, err := s.lock(ctx, q); err != nil {
		return errors.Is(err, errSkipped), s.failed(ctx, q, err)
	}
	return false, nil
}

// lock is lockTable, but returns errSkipped for a match that is dropped, and for an unfit one that is empty or that q
// skips.
func (s *Snapshot) lock(ctx context.Context, q Query) (only bool, err error) {
	if q.Match.OID == 0 {
		return s.lockTable(ctx, q)
	}
	if q.Match.Unfit != nil && (q.SkipsUnfit || s.seen(ctx, q).Empty(ctx, s.conn)) {
		return false, errSkipped
	}
	if _, err := s.conn.Exec(ctx, "savepoint walferry_match"); err != nil {
		return false, err
	}
	if only, err = s.lockTable(ctx, q); err == nil {
		_, err = s.conn.Exec(ctx, "release walferry_match")
		return only, err
	}
	_, _ = s.conn.Exec(ctx, "rollback to walferry_match; release walferry_match") // if it fails, Dropped is false
	if s.seen(ctx, q).Dropped(ctx, s.conn) {
		return false, errSkipped
	}
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && refused.Code == pgerrcode.UndefinedTable { // it was renamed
		return false, ErrRewritten
	}
	return false, err
}

// seen returns the table that has q's name in the snapshot, or else q.Match. They differ if the table was replaced
// between the snapshot and the search for matches.
func (s *Snapshot) seen(ctx context.Context, q Query) (m Match) {
	err := s.conn.QueryRow(ctx, `/* walferry:seen */ select c.oid from pg_catalog.pg_class c
		where `+Named("$1", "$2"), q.Table.Schema, q.Table.Name).Scan(&m.OID)
	if errors.Is(err, pgx.ErrNoRows) {
		return q.Match
	}
	return m // after an error it is zero, and so is not skipped
}
