package poll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// reading returns the beginning of a transaction that reads the table's rows.
// settings is SQL that precedes its lock.
func (t *Table) reading(settings string) string {
	return reading + settings + table.Lock(replication.Table{Schema: t.Query.Table.Schema, Name: t.Query.Table.Name})
}

// query runs statements that read the table's rows, as one transaction. It
// returns the rows of the last.
func (t *Table) query(ctx context.Context, conn *pgx.Conn, settings, sql string) (rows [][][]byte, err error) {
	err = table.Retry(func() (err error) {
		rows, err = runWithRolePath(ctx, conn, t.reading(settings)+sql)
		return err
	})
	return rows, err
}

// ErrLocked means that a table cannot be read, because another transaction has
// locked it.
var ErrLocked = errors.New("a polled table is locked")

// explainRead is explain for a read. If the read has timed out at a lock, the
// error names the holder of that lock.
func (t *Table) explainRead(ctx context.Context, conn *pgx.Conn, err error) error {
	if !isLocked(err) {
		return t.explain(conn, err)
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return &hint.Error{Err: ErrLocked, Reason: replication.LockedError(ctx, conn, t.SQLName()).Error(), Hint: "wait for the end of its transaction, or end it"}
}

// explain turns an error of a statement about the table into one for the user.
func (t *Table) explain(conn *pgx.Conn, err error) error {
	e, ok := errors.AsType[*pgconn.PgError](err)
	role := conn.Config().User
	switch {
	case err == nil:
		return nil
	case !ok:
	case table.Rewritten(err):
		return fmt.Errorf("%w: %s", ErrChanged, e.Message)
	case e.Code == lostState:
		return ErrLost
	case e.Code == pgerrcode.FeatureNotSupported && e.Routine == "get_relation_info",
		e.Code == pgerrcode.ReadOnlySQLTransaction: // the server is a standby now
		return ErrLost
	case e.Code == pgerrcode.InsufficientPrivilege && e.Routine == "check_enable_rls":
		return &hint.Error{
			Err: table.ErrForbidden, Reason: "row-level security would hide rows of table " + t.SQLName() + " from walferry's role",
			Hint: "ALTER ROLE " + pg.QuoteIdentifier(role) + " BYPASSRLS, or use a DSN whose role may see every row",
		}
	case e.Code == pgerrcode.InsufficientPrivilege:
		reason := "walferry's role may not poll table " + t.SQLName() + ": " + e.Message
		return &hint.Error{Err: errors.Join(table.ErrForbidden, source.ErrAnswered), Reason: reason, Hint: t.DDL().GrantSQL(role)}
	case e.Code == pgerrcode.UndefinedTable, e.Code == pgerrcode.UndefinedColumn:
		return fmt.Errorf("%w: %s", ErrChanged, e.Message)
	case t.Progress.Where != "" && match.SQLClass(pgerrcode.CardinalityViolation, pgerrcode.DataException, pgerrcode.PLpgSQLError)(e):
		return t.badWhere(e)
	default:
		err = replication.Redact(e)
	}
	return fmt.Errorf("poll table %s: %w", t.SQLName(), err)
}

func (t *Table) badWhere(refused *pgconn.PgError) error {
	if refused.Position == 0 { // otherwise the message quotes the statement, and not a row
		refused = replication.Redact(refused)
	}
	return &hint.Error{
		Reason: fmt.Sprintf("progress.where does not fit table %s: %s (SQLSTATE %s)", t.SQLName(), refused.Message, refused.Code),
		Hint:   "write it as after WHERE, such as available_at <= now(). The table has the alias t",
		Err:    source.ErrAnswered,
	}
}

// hasRow reports whether any row meets a condition from an earlier
// configuration. known is false if that condition no longer works with this
// table or this role.
func (t *Table) hasRow(ctx context.Context, conn *pgx.Conn, condition string) (has, known bool, err error) {
	rows, err := t.query(ctx, conn, localZone+"set local lock_timeout = '10s';", "select exists (select from "+t.from()+" where "+condition+")")
	if match.SQLClass(pgerrcode.SyntaxErrorOrAccessRuleViolation, pgerrcode.DataException)(err) {
		return false, false, nil
	}
	return err == nil && isTrue(rows[0][0]), true, t.explain(conn, err)
}

func (t *Table) count(ctx context.Context, conn *pgx.Conn, settings, where string) (source.RowCount, error) {
	rows, err := t.query(ctx, conn, localZone+settings,
		fmt.Sprintf("select count(*) from (select from %s where %s limit %d) found", t.from(), where, source.MaxRowCount))
	if err != nil {
		return 0, t.explainRead(ctx, conn, err)
	}
	return source.RowCount(digits(rows[0][0])), nil
}

// HeldBack counts the rows that progress.where holds back now.
func (t *Table) HeldBack(ctx context.Context, conn *pgx.Conn) (source.RowCount, error) {
	if t.Progress.Where == "" {
		return 0, nil
	}
	return t.count(ctx, conn, "", t.heldBack())
}

// holdsBack reports whether progress.where holds a row back now.
func (t *Table) holdsBack(ctx context.Context, conn *pgx.Conn, row *table.Row) (bool, error) {
	n, err := t.count(ctx, conn, "", fmt.Sprintf("t.tableoid = %d::oid and t.ctid = %s and %s", row.TableOID, literal(row.CTID), t.heldBack()))
	return n > 0, err
}

// newest returns the end of a query, after its FROM clause, that selects a
// sample of recent rows. These are the last rows of an index, or else those on
// the last pages. If the ids are random, so is the sample.
func (t *Table) newest() string {
	for _, name := range []string{t.order(), t.id()} {
		if t.Columns[name].Indexed {
			return fmt.Sprintf(" order by %s desc limit %d", column(name), watchRows)
		}
	}
	const pages = 4
	return fmt.Sprintf(` where t.ctid >= (select pg_catalog.format('(%%s,0)',
			greatest(max(pg_catalog.pg_relation_size(relid)) / current_setting('block_size')::int - %d, 0))::tid
		from %s) limit %d`, pages, t.tree(), 4*watchRows)
}

// readRemovals returns how many rows Postgres has counted as deleted, and how
// many deletions walferry has announced. It returns nil if the poller is not
// registered as a reader, because its own deletions are not announced then.
func (t *Table) readRemovals(ctx context.Context, conn *pgx.Conn, poller string, wasRegistered bool) (*Removals, error) {
	movesMarked := "false"
	if t.partitioned() && t.Progress.Marks() {
		movesMarked = fmt.Sprintf(`exists (select from pg_catalog.pg_partitioned_table join pg_catalog.pg_attribute on attrelid = partrelid
			where partrelid = part and attname in (%s, %s) and (attnum = any(partattrs::int2[]) or partexprs is not null))`,
			literal(t.Progress.Column), literal(t.Progress.SentAt))
	}
	if !wasRegistered { // a missing table would be an error in the server's log
		registry, err := run(ctx, conn, "/* walferry:registry */ select "+readers.ExistsSQL)
		if err != nil || !isTrue(registry[0][0]) {
			return nil, err
		}
	}
	settings := pg.LocalSettings(map[string]string{"jit": "off", "lock_timeout": "50ms", "statement_timeout": "500ms"})
	deleted := fmt.Sprintf(`/* walferry:removals */ select json_build_object('deleted', json_object_agg(part, pg_stat_get_tuples_deleted(part)),
		'marks_delete', bool_or(%s), 'file', min(relfilenode::bigint), 'toast', min(reltoastrelid::bigint), 'uncounted', bool_or(reltuples < 0))
		from unnest(%s) part, pg_catalog.pg_class c where c.oid = %d::oid;`, movesMarked, table.Tree(fmt.Sprint(t.OID)), t.OID)
	// The counts are read first, so that the announcements cover them.
	sql := "set transaction isolation level read committed, read only;" + settings + deleted + readers.AnnouncedSQL(poller, t.OID)
	results, err := runAll(ctx, conn, searchpath.FixedIfNeeded(conn), sql)
	if err != nil {
		return nil, err
	}
	counts := results[len(results)-2].Rows
	announced := results[len(results)-1].Rows
	if len(announced) == 0 {
		return nil, nil
	}
	r := &Removals{Table: t.identity()}
	if err := errors.Join(json.Unmarshal(counts[0][0], r), json.Unmarshal(announced[0][0], &r.Announced)); err != nil {
		return nil, err
	}
	r.MarksDelete = r.MarksDelete || t.deletes()
	return r, nil
}
