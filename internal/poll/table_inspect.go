package poll

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Catalog is what Postgres says about a table.
type Catalog struct {
	SystemID   string
	OID        uint32
	Kind       string // relkind
	Unlogged   bool
	Inherited  bool // other tables inherit from it, and it is not partitioned
	Subscribed bool // a subscription writes to it
	Stamped    bool // the trigger of StampSQL is enabled, also in each partition
	StampsAll  bool // it fires whatever session_replication_role is
	Notifies   bool // the trigger of NotifySQL is enabled
	// Migrated is true if the table or a partition was rewritten, or if a
	// partition was attached after its creation.
	Migrated bool
	Parts    Parts
	Columns  map[string]Column
}

// Column is what Postgres says about a column.
type Column struct {
	Number   int    // attnum
	Type     string // of a domain: its own name
	Kind     string // for searchpath.Equals
	Category string // typcategory
	Default  string // the expression, or ""
	NotNull  bool
	Unique   bool // by an index of its own, for all rows
	Indexed  bool // it is the first column of a B-tree index of all rows
	Partial  bool // it is the first column of a partial index
}

var catalogSQL = `select json_build_object('SystemID', (select system_identifier::text from pg_control_system()), 'OID', c.oid::bigint, 'Kind', relkind,
	'Unlogged', relpersistence <> 'p' or exists (select from pg_partition_tree(c.oid) p join pg_class l on l.oid = p.relid where l.relpersistence <> 'p'),
	'Inherited', relkind <> 'p' and exists (select from pg_inherits where inhparent = c.oid),
	'Subscribed', exists (select from pg_subscription_rel where srrelid = c.oid),
	'Parts', ` + partsSQL(table.Tree("c.oid")) + `,
	'Migrated', exists (select from pg_class m where m.oid = any(` + table.Tree("c.oid") + `) and (m.relfilenode not in (0, m.oid) or m.oid <> c.oid
		and not exists (select from pg_inherits i join pg_attribute born on born.attrelid = inhrelid and born.attnum = -1 where inhrelid = m.oid and i.xmin = born.xmin))),
	'StampsAll', exists (select from pg_trigger where tgrelid = c.oid and tgname = '` + stampTrigger + `' and tgenabled = 'A'),
	'Notifies', exists (select from pg_trigger where tgrelid = c.oid and tgname = '` + notifyTrigger + `' and tgenabled in ('O', 'A')),
	'Columns', (select json_object_agg(attname, json_build_object('Number', attnum, 'Type', typname,
			'Default', (select pg_get_expr(adbin, 0) from pg_attrdef where (adrelid, adnum) = (attrelid, attnum) and attgenerated = ''),
			'Kind', regexp_replace(typoutput::text, '_?out$', ''), 'Category', typcategory, 'NotNull', attnotnull, 'Unique', exists (
			select from pg_index where indrelid = c.oid and indisunique and indisvalid and indnkeyatts = 1 and indkey[0] = attnum and indpred is null),
			'Indexed', typcategory <> 'A' and exists (select from pg_index join pg_class i on i.oid = indexrelid join pg_am m on m.oid = i.relam
				where indrelid = c.oid and indisvalid and indkey[0] = attnum and indpred is null and amname = 'btree'),
			'Partial', exists (select from pg_index where indrelid = c.oid and indisvalid and indkey[0] = attnum and indpred is not null)))
		from pg_attribute join pg_type y on y.oid = atttypid where attrelid = c.oid and attnum > 0 and not attisdropped))
	from pg_class c join pg_namespace s on s.oid = relnamespace where nspname = %s and relname = %s`

// Describe reads the table's Catalog. It needs no right on the table, and
// reports whether that exists.
func (t *Table) Describe(ctx context.Context, conn *pgx.Conn) (exists bool, err error) {
	rows, err := run(ctx, conn, "set local jit = off;"+fmt.Sprintf(catalogSQL, literal(t.Query.Table.Schema), literal(t.Query.Table.Name)))
	if err == nil && len(rows) > 0 {
		t.Catalog = Catalog{}
		err = json.Unmarshal(rows[0][0], &t.Catalog)
		t.Stamped = t.Parts.stamped()
	}
	if err != nil {
		return false, fmt.Errorf("look up table %s: %w", t.SQLName(), err)
	}
	return len(rows) > 0, nil
}

// Inspect is Database.Inspect for one table.
func (t *Table) Inspect(ctx context.Context, conn *pgx.Conn) error {
	if err := t.refresh(ctx, conn); err != nil {
		return err
	}
	// EXPLAIN checks rights and values, and runs no trigger.
	sql := "explain select t.xmin from " + t.from() + " where " + t.At(Place{}).unsent() + " order by " + column(t.order())
	if t.deletes() {
		sql += " for update; explain delete from " + t.from()
	} else if t.Progress.Marks() {
		sql += " for no key update; explain update " + t.from() + " set " + marker{t}.set()
	}
	if !t.Progress.Marks() {
		sql += "; select exists (select from " + t.from() + " where " + column(t.Progress.Column) + " >= pg_snapshot_xmax(pg_current_snapshot()))"
	}
	rows, err := t.query(ctx, conn, "set local lock_timeout = '10s';", sql)
	t.future = err == nil && isTrue(rows[0][0])
	if match.SQLState(pgerrcode.InvalidTextRepresentation, pgerrcode.StringDataRightTruncationDataException, pgerrcode.NumericValueOutOfRange)(err) {
		return hint.Errorf("correct progress.pending and progress.sent", "column %s of table %s has type %s: %v",
			t.Progress.Column, t.SQLName(), t.Columns[t.Progress.Column].Type, err)
	}
	if err != nil {
		return t.explain(conn, err)
	}
	if t.deletes() {
		if err := t.guard.CheckCascades(ctx, conn, t.OID); err != nil {
			return err
		}
	}
	return t.checkWhere(ctx, conn)
}

// refresh reads the Catalog, and fails if the table does not fit.
func (t *Table) refresh(ctx context.Context, conn *pgx.Conn) error {
	exists, err := t.Describe(ctx, conn)
	switch {
	case err != nil:
		return err
	case !exists && t.External:
		return database.NotMigrated(database.Published(t.Query.Table))
	case !exists:
		return &hint.Error{Hint: "`walferry init` creates it; or correct outbox.table", Reason: "table " + t.SQLName() + " does not exist", Err: replication.ErrNoTable}
	}
	if err := t.Fits(); err != nil {
		return err
	}
	if !t.Progress.Marks() && !t.Stamped {
		return &hint.Error{
			Hint: "`walferry init` creates it, or: " + strings.ReplaceAll(t.DDL().StampSQL(), "\n", " "),
			Reason: fmt.Sprintf("table %s has no enabled trigger %s: a row that is inserted with an old value in %s would never be published",
				t.SQLName(), stampTrigger, t.Progress.Column),
			Err: ErrNoTrigger,
		}
	}
	return nil
}

// Fits fails unless the table's kind and columns allow polling. Call Describe
// first.
func (t *Table) Fits() error {
	name, p := t.SQLName(), &t.Progress
	switch {
	case t.Kind != "r" && t.Kind != "p":
		return hint.Errorf("name a table in outbox.table", "%s is not a table", name)
	case t.Unlogged:
		return hint.Errorf("ALTER TABLE … SET LOGGED", "table %s or one of its partitions is unlogged: a crash would delete its events", name)
	case t.Inherited:
		return hint.Errorf("list the other tables in outbox instead, or use partitions", "other tables inherit from table %s", name)
	case !p.Marks():
		if err := t.fitsSnapshot(); err != nil {
			return err
		}
	}
	needed := []string{p.Column, p.SentAt, t.order()}
	for i, c := range t.Query.Table.Columns {
		if t.Query.Table.Columns.Needed(i) {
			needed = append(needed, c.Name)
		}
	}
	for _, c := range needed {
		if _, ok := t.Columns[c]; !ok && c != "" {
			return hint.Errorf("correct outbox.columns, outbox.order_column or outbox.progress", "table %s has no column %q", name, c)
		}
	}
	for c, category := range map[string]string{p.Column: map[string]string{config.ByBoolean: "B", config.ByTimestamp: "D"}[p.By], p.SentAt: "D"} {
		if c != "" && category != "" && t.Columns[c].Category != category {
			return hint.Errorf("correct outbox.progress; by: status fits any type", "column %q of table %s has type %s", c, name, t.Columns[c].Type)
		}
	}
	if p.By == config.ByTimestamp && t.Columns[p.Column].NotNull {
		return hint.Errorf("name the column that is NULL until a row is sent", "column %q of table %s is NOT NULL, so no row would be published", p.Column, name)
	}
	return nil
}

func (t *Table) fitsSnapshot() error {
	name, xid, order := t.SQLName(), pg.QuoteIdentifier(t.Progress.Column), pg.QuoteIdentifier(t.order())
	const orMark = "if a column says which rows are sent, name it in outbox.progress (docs/guides/polling.md), or let config new --table find it. Otherwise: "
	stamp, stamped := t.Columns[t.Progress.Column]
	seq, sorted := t.Columns[t.order()]
	addOrder := fmt.Sprintf("ADD %s bigint GENERATED BY DEFAULT AS IDENTITY UNIQUE", order)
	switch {
	case !stamped && !sorted:
		return hint.Errorf(fmt.Sprintf(orMark+"ALTER TABLE %s ADD %s %s, %s; then `walferry init`", name, xid, XIDColumnSQL, addOrder),
			"table %s has no column %s, which progress by snapshot needs, and no column %s, which counts its rows", name, xid, order)
	case !stamped:
		return hint.Errorf(fmt.Sprintf(orMark+"ALTER TABLE %s ADD %s %s; then `walferry init`", name, xid, XIDColumnSQL), "table %s has no column %s, which progress by snapshot needs", name, xid)
	case stamp.Type != "xid8" || !stamp.NotNull:
		return hint.Errorf("it must be "+XIDColumnSQL, "column %s of table %s does not fit progress by snapshot", xid, name)
	case !sorted:
		return hint.Errorf(fmt.Sprintf("name such a column in order_column, or: ALTER TABLE %s %s", name, addOrder),
			"table %s has no column %s, which counts its rows", name, order)
	case !isInteger(seq) || !seq.NotNull || !seq.Unique:
		cure := "it must be an integer from a sequence, NOT NULL, with a unique index of its own"
		if t.partitioned() {
			cure += ". Postgres allows that only if the table is partitioned by this column; otherwise use progress.by: status, or source: wal"
		}
		return hint.Errorf(cure, "the order column %s of table %s does not fit progress by snapshot", order, name)
	case t.Subscribed:
		return hint.Errorf("poll the table where it is written, or use progress.by: status", "a subscription writes to table %s, with the transaction IDs of another server", name)
	}
	return nil
}

func isInteger(c Column) bool { return slices.Contains([]string{"int2", "int4", "int8"}, c.Type) }

func (t *Table) countedID() bool {
	return isInteger(t.Columns[t.Query.Table.Columns[decode.RoleID].Name])
}

// ErrChanged reports that a table was altered or replaced while it was polled.
// The next session finds out whether it still fits.
var ErrChanged = source.Restart(errors.New("a table has changed"))

// checkWhere fails unless progress.where is one condition that Postgres can
// evaluate without a write. Postgres parses it twice, with and without
// parentheses, each time as a single statement. So it cannot break out of the
// statements that include it.
func (t *Table) checkWhere(ctx context.Context, conn *pgx.Conn) error {
	if t.Progress.Where == "" {
		return nil
	}
	var batch pgconn.Batch // it is one transaction
	for _, sql := range []string{
		"select " + searchpath.OfRoleCall(conn),
		"select set_config('transaction_read_only', 'on', true), set_config('lock_timeout', '10s', true), set_config('jit', 'off', true)",
		"select set_config('enable_seqscan', 'off', true)",
		"explain select from " + t.from() + " where " + t.Progress.Where,
		"select from " + t.from() + " where " + t.At(Place{}).Pending() + " limit 1",
	} {
		batch.ExecParams(sql, nil, nil, nil, nil)
	}
	_, err := conn.PgConn().ExecBatch(ctx, &batch).ReadAll()
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && !passes(refused) {
		return t.badWhere(refused)
	}
	return t.explainRead(ctx, conn, err)
}
