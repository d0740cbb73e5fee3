package poll

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/cascades"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Table is a polled table.
//
// Unless a comment says otherwise, its fragments of SQL refer to it by the alias t.
type Table struct {
	Query    table.Query // for all of its rows
	Progress config.ProgressOptions
	External bool // see config.Outbox
	Catalog       // Database.Inspect fills it in

	guard  cascades.Guard
	future bool // a row has a transaction ID that this cluster has not reached
}

// Name returns schema.table, as the configuration has it.
func (t *Table) Name() string { return t.Query.Table.Schema + "." + t.Query.Table.Name }

// SQLName returns the quoted name.
func (t *Table) SQLName() string {
	return replication.Table{Schema: t.Query.Table.Schema, Name: t.Query.Table.Name}.String()
}

// from returns the table with the alias t.
func (t *Table) from() string { return t.SQLName() + " as t" }

// exists returns an SQL expression that is true if a row meets a condition.
func (t *Table) exists(condition string) string {
	return "exists (select from " + t.from() + " where " + condition + ")"
}

// keepsName returns an SQL expression that is true unless the name is now that
// of another table.
func (t *Table) keepsName() string {
	return fmt.Sprintf("%s::regclass::oid = %d::oid", literal(t.SQLName()), t.OID)
}

func (t *Table) deletes() bool { return t.Progress.By == config.ByDelete }

// order returns the name of the column that sorts the rows.
func (t *Table) order() string {
	if t.sortsByOwnOrder() {
		return config.OwnOrder
	}
	return t.configuredOrder()
}

// configuredOrder is order as far as the configuration tells it.
func (t *Table) configuredOrder() string {
	return cmp.Or(t.Query.OrderColumn, t.Query.Table.Columns[decode.RoleID].Name)
}

func (t *Table) id() string { return t.Query.Table.Columns[decode.RoleID].Name }

// idHash returns an SQL expression for a hash of a row's id.
func (t *Table) idHash() string {
	return "pg_catalog.hashtextextended(pg_catalog.format('%s', " + column(t.id()) + "), 0)"
}

// tree returns an item for a FROM clause. Its column relid lists the table and
// its partitions.
func (t *Table) tree() string {
	if !t.partitioned() {
		return fmt.Sprintf("(select %d::oid as relid) tree", t.OID)
	}
	return fmt.Sprintf("(select %d::oid as relid union select relid::oid from pg_catalog.pg_partition_tree(%[1]d::oid)) tree", t.OID)
}

func column(name string) string { return "t." + pg.QuoteIdentifier(name) }

// equals returns the operator that compares a column with a value.
func (t *Table) equals(name string) string { return searchpath.Equals(t.Columns[name].Kind) }

// unmarked returns the condition for rows that are not sent yet, if sent rows
// are marked or deleted. It has the form that people give their partial
// indexes, so that Postgres uses these.
func (t *Table) unmarked(alias string) string {
	p := &t.Progress
	name := alias + pg.QuoteIdentifier(p.Column)
	switch {
	case p.Column == "":
		return "true"
	case p.By == config.ByTimestamp:
		return name + " IS NULL"
	case p.By == config.ByBoolean && t.Columns[p.Column].NotNull:
		return "NOT " + name
	case p.By == config.ByBoolean:
		return name + " IS NOT TRUE"
	}
	equals := " = "
	if isQuery := alias != ""; isQuery {
		equals = t.equals(p.Column)
	}
	var either []string
	for _, value := range p.Pending {
		either = append(either, name+equals+literal(value))
	}
	if p.NullIsPending {
		either = append(either, name+" IS NULL")
	}
	return "(" + strings.Join(either, " OR ") + ")"
}

// existsSQL returns a query that finds a row only if it has not changed since
// it was read.
func (t *Table) existsSQL(id rowID) string {
	place := fmt.Sprintf("%s = %d", column(t.order()), id.place)
	if t.Progress.Marks() {
		place = "t.ctid = " + literal(id.ctid())
	}
	return fmt.Sprintf("select from %s where %s and t.xmin = '%d'", t.from(), place, id.xmin)
}

// identity names the table by its cluster and its OID, which survive a rename.
func (t *Table) identity() string { return fmt.Sprintf("%s/%d", t.SystemID, t.OID) }

// way returns the settings that decide which rows count as delivered. They are
// stored, so that a change is noticed.
func (t *Table) way() *Way {
	p := &t.Progress
	return &Way{p.By, p.Column, t.Columns[p.Column].Number, append([]string(nil), p.Pending...), p.NullIsPending, p.Sent, t.configuredOrder(), p.Where}
}

// is reports whether p is about this table, under whatever name.
func (t *Table) is(p Place) bool { return p.OID == t.OID && p.SystemID == t.SystemID }

func (t *Table) partitioned() bool { return t.Kind != "r" }

// partsSQL returns an SQL expression for the Parts that the transaction's
// snapshot sees. Call Describe first.
func (t *Table) partsSQL() string {
	if !t.partitioned() {
		return partsSQL(fmt.Sprintf("array[%d::oid]", t.OID))
	}
	return partsSQL(table.Tree(fmt.Sprint(t.OID)))
}

// xid returns the column of a table whose progress is kept by snapshot, for the
// alias t.
func (t *Table) xid() xidColumn { return xidColumn(column(t.Progress.Column)) }

// where returns progress.where as one SQL expression, or "true". The
// transaction must have run localZone. A line break follows the user's text,
// which may end with a comment.
func (t *Table) where() string {
	if t.Progress.Where == "" {
		return "true"
	}
	return "(" + t.Progress.Where + "\n)"
}

// heldBack returns the condition for rows that would be pending without
// progress.where.
func (t *Table) heldBack() string { return t.unmarked("t.") + " and " + t.where() + " is not true" }

// At returns the table's rows when polling has come as far as p.
func (t *Table) At(p Place) Rows { return Rows{t, p} }

// DDL returns the statements for the table.
func (t *Table) DDL() DDL { return DDL{t} }

// questionSQL returns the query of an idle poller. It selects the present
// snapshot, and whether any row is pending.
//
// With progress by snapshot, it looks only at the transactions that have ended
// since an earlier snapshot. So the rows of a long transaction are not read
// again and again. xmax and running are SQL for the limits of that snapshot.
func (t *Table) questionSQL(xmax, running string) string {
	const now = "pg_current_snapshot()"
	const begin = "/* walferry:question */ select " + now + ", "
	if t.Progress.Marks() {
		return begin + t.exists(t.unmarked("t."))
	}
	later := fmt.Sprintf("%s >= %s and %[1]s < pg_snapshot_xmax(%[3]s)", t.xid(), xmax, now)
	anyRow := t.exists(later) + " or " + t.exists(t.xid().endedBy(running, now))
	intact := t.keepsName() + " and " + table.Intact(t.OID, t.partitioned())
	return begin + anyRow + ", " + intact + ", " + t.partsSQL()
}

// pendingAfterMove is Rows.Pending for a table that was moved or restored since
// p was stored.
//
// A row that was written since then may have any transaction ID, but its order
// column is above those of all delivered rows. A new table may have begun its
// sequence again, but then the row has the transaction ID of its writer.
func (t *Table) pendingAfterMove(p Place) string {
	if p.OID != t.OID { // its partitions have other OIDs too
		p.Parts, p.NextParts, p.Detached = nil, nil, nil
	}
	inNewTable := strconv.FormatBool(p.OID != t.OID)
	if p.SystemID == t.SystemID { // the former table may be a partition now
		inNewTable += fmt.Sprintf(" and t.tableoid <> %d::oid", p.OID)
	}
	return fmt.Sprintf("(%s or %s > %d or %s and %s::xid = t.xmin)", t.At(p).Pending(), column(t.order()), p.High, inNewTable, column(t.Progress.Column))
}

// ReadServer is replication.ReadServer for polling, which needs no logical WAL.
// It leaves Timeline 0: some providers refuse the functions of the WAL.
func ReadServer(ctx context.Context, conn *pgx.Conn) (s replication.Server, err error) {
	var standby bool
	err = conn.QueryRow(ctx, `select (select system_identifier::text from pg_control_system()), current_setting('server_version_num')::int,
		current_database()::text, pg_is_in_recovery()`).Scan(&s.SystemID, &s.Version, &s.Database, &standby)
	switch {
	case err != nil:
		return s, fmt.Errorf("read the server's settings: %w", err)
	case s.Version < 140000:
		return s, hint.Errorf("walferry needs Postgres 14 or later", "the server is Postgres %d", s.Version/10000)
	case standby:
		return s, replication.ErrInRecovery
	}
	return s, nil
}

// indexed asks the planner whether it can find the pending rows without reading
// others, and sort them without reading all.
func (t *Table) indexed(ctx context.Context, conn *pgx.Conn) (bool, error) {
	plan := func(rest string) (string, error) {
		rows, err := runWithRolePath(ctx, conn, reading+alongIndex+"explain (format yaml) select t.xmin from "+t.from()+rest)
		if err != nil {
			return "", err
		}
		return string(rows[0][0]), nil
	}
	const filter = " Filter: "
	if !t.Progress.Marks() { // Fits has found the index of the order column
		found, err := plan(" where " + column(t.Progress.Column) + " = '1'")
		return !strings.Contains(found, filter), err
	}
	where := " where " + t.unmarked("t.")
	sorted, err := plan(where + " order by " + column(t.order()) + " limit 1")
	if err != nil || strings.Contains(sorted, `Node Type: "Sort"`) {
		return false, err
	}
	if !strings.Contains(sorted, filter) || !t.Columns[t.order()].Partial {
		return !strings.Contains(sorted, filter), nil
	}
	// While most rows are pending, the planner may prefer an index of all rows.
	found, err := plan(where)
	return !strings.Contains(found, filter), err
}

// bloated is the number of dead rows from which on diagnoseTable warns, if they
// are also a fifth of the table.
const bloated = 10_000

// releasedSQL returns the query for the indexes of diagnoseUnique: those in
// which a mark may make room for another row. $1 says that rows are deleted, $2
// has the columns that a mark sets, and $3 those that identify a row. An index
// with one of the latter, or with a counter, refuses no later event.
func (t *Table) releasedSQL() string {
	return `select c.relname::text from ` + t.tree() + `
		join pg_catalog.pg_index i on i.indrelid = tree.relid
		join pg_catalog.pg_class c on c.oid = i.indexrelid
		join pg_catalog.pg_attribute a on a.attrelid = i.indrelid and a.attnum > 0 and not a.attisdropped,
		lateral (select a.attnum = any(i.indkey[0:i.indnkeyatts - 1]) as in_key,
			coalesce(i.indpred, i.indexprs) is not null and exists (select from pg_catalog.pg_depend
				where classid = c.tableoid and objid = c.oid and refobjid = a.attrelid and refobjsubid = a.attnum) as in_expression,
			a.attidentity <> '' or exists (select from pg_catalog.pg_attrdef
				where adrelid = a.attrelid and adnum = a.attnum and pg_get_expr(adbin, adrelid) like 'nextval(%') as counts,
			a.attname = any($2::text[]) as marked,
			a.attname = any($3::text[]) as identifies) col
		where i.indisunique and not c.relispartition
		group by c.oid, c.relname
		having ($1::boolean or bool_or(marked and (in_key or in_expression))) and not bool_or(in_key and (identifies or counts))
		order by 1`
}

// diagnoseUnique reports unique indexes that can make a service drop an event.
// Between its publishing and its mark, a row is still pending. Such an index
// may then refuse the next event of the same key.
func (t *Table) diagnoseUnique(ctx context.Context, conn *pgx.Conn) (found finding.List) {
	if !t.Progress.Marks() {
		return nil
	}
	marked := []string{t.Progress.Column, t.Progress.SentAt}
	identifying := []string{t.id(), t.order()}
	// CollectRows returns the error.
	rows, _ := conn.Query(ctx, t.releasedSQL(), t.deletes(), marked, identifying)
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		found.Add(finding.Note, "unique", "the indexes of table "+t.SQLName()+" were not checked", err.Error())
	}
	for i, name := range names {
		names[i] = pg.QuoteIdentifier(name)
	}
	if len(names) > 0 {
		found.Add(finding.Note, "unique", "unique index "+finding.Some(names)+" of table "+t.SQLName()+" may refuse an event while an earlier row is pending",
			"that row may be published already, so consumers never learn of a change that ON CONFLICT DO NOTHING drops",
			"insert a row for each event, without ON CONFLICT and the index; or use DO UPDATE with a new id (docs/guides/polling.md)")
	}
	return found
}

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

// sortsByOwnOrder reports whether config.OwnOrder takes the place of the id. It does only if the table has an index of its pending rows on
// that column, as `walferry init` creates it. Otherwise each poll would sort all rows that wait.
func (t *Table) sortsByOwnOrder() bool {
	own := t.Columns[config.OwnOrder]
	allRowsWait := t.Progress.Column == ""
	isIndexed := own.Partial || own.Indexed && allRowsWait
	return t.Query.OrderColumn == "" && isIndexed && !t.countedID()
}

// SortingID returns the name of the id if that decides the order of the events of a key, and otherwise "". Call Describe first.
func (t *Table) SortingID() string {
	hasKey := t.Query.Table.Columns[decode.RoleAggregateID].Name != ""
	if !hasKey || t.Query.OrderColumn != "" || t.sortsByOwnOrder() {
		return ""
	}
	return t.id()
}

// CheckOrder returns an error if random ids may shuffle the events of a key. isSure is false for time-ordered ids.
// Call Describe first. If conn may not read the rows, the catalog decides alone.
func (t *Table) CheckOrder(ctx context.Context, conn *pgx.Conn) (_ *hint.Error, isSure bool) {
	if t.SortingID() == "" || t.countedID() {
		return nil, false
	}
	ids := IDs{Default: t.Columns[t.id()].Default}
	rows, _ := t.query(ctx, conn, "set local statement_timeout = '3s';", fmt.Sprintf("select %s::text from %s limit 1000", column(t.id()), t.from()))
	for _, row := range rows {
		ids.Sample = append(ids.Sample, string(row[0]))
	}
	if !ids.mayShuffle() {
		return nil, false
	}
	cure := "set outbox.order_column: " + config.OwnOrder
	if _, has := t.Columns[config.OwnOrder]; !has {
		cure = fmt.Sprintf("%s then %s. Or name a column whose values rise with each event of a key",
			database.AddOrderSQL(database.Published(t.Query.Table)), cure)
	}
	what := "random ids and no order_column, so polling shuffles"
	if !ids.Random() {
		what = "no order_column, and its ids are partly random, so polling may shuffle"
	}
	return &hint.Error{Reason: "table " + t.SQLName() + " has " + what + " the events of a key", Hint: cure}, ids.Random()
}
