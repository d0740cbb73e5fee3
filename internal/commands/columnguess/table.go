// Package columnguess says what the columns of an outbox table are likely to mean, by their names, types, defaults and values. `walferry config new`,
// `init` and `doctor` all take their choices and their advice from it.
//
// It needs no right on a table. Rows only improve the advice: if they cannot be read within a few seconds, the catalog decides alone.
package columnguess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/replication"
)

// Columns is a list of columns.
type Columns []Column

// Simplified returns a name without what conventions and quoting add to it.
func Simplified(name string) string { return punctuation.Replace(strings.ToLower(name)) }

var punctuation = strings.NewReplacer("_", "", "-", "", `"`, "", "*", "")

// Named returns the columns that have one of the simplified names, in the order of the names.
func (cs Columns) Named(names string) (found Columns) {
	simplified := make([]string, len(cs))
	for i, c := range cs {
		simplified[i] = Simplified(c.Name)
	}
	for name := range strings.FieldsSeq(names) {
		for i, c := range cs {
			if simplified[i] == name && !slices.Contains(found, c) {
				found = append(found, c)
			}
		}
	}
	return found
}

// Where returns the columns that meet a condition.
func (cs Columns) Where(meets func(Column) bool) Columns {
	return slices.DeleteFunc(slices.Clone(cs), func(c Column) bool { return !meets(c) })
}

// First returns the first column, or one without a name.
func (cs Columns) First() Column {
	if len(cs) == 0 {
		return Column{}
	}
	return cs[0]
}

// Get returns the column with exactly that name, or one without a name.
func (cs Columns) Get(name string) Column {
	return cs.Where(func(c Column) bool { return c.Name == name }).First()
}

// String lists the names as SQL has them.
func (cs Columns) String() string {
	var names []string
	for _, c := range cs {
		names = append(names, c.SQL)
	}
	return strings.Join(names, ", ")
}

// Table is an outbox table, and the connection through which it is read.
type Table struct {
	Name    replication.Table
	Columns Columns // empty if the table does not exist

	conn        *pgx.Conn
	oid         uint32
	partitioned bool
}

// columnsSQL leaves out generated columns, which Postgres does not publish by default. It needs the role's search path, so that the
// names of extensions have no schema, as in uuid_generate_v4().
const columnsSQL = `/* walferry:columns */ select n::int - 1, c.oid, relkind = 'p', attname::text, pg_catalog.quote_ident(attname),
		regexp_replace(typoutput::text, '_?out$', ''),
		coalesce(pg_catalog.pg_get_expr(adbin, adrelid), pg_catalog.pg_get_expr(typdefaultbin, 0), ''), not (attnotnull or typnotnull),
		attidentity <> '' or pg_catalog.pg_get_expr(adbin, adrelid) like 'nextval(%' is true,
		typcategory = 'D' and atttypmod between 0 and 5,
		(conkey operator(pg_catalog.=) array[attnum]) is true, (attnum = any(conkey) and pg_catalog.cardinality(conkey) > 1) is true
	from unnest($1::name[], $2::name[]) with ordinality as w(schema, name, n)
	join pg_catalog.pg_namespace s on nspname = schema join pg_catalog.pg_class c on relnamespace = s.oid and relname = name and relkind in ('r', 'p')
	join pg_catalog.pg_attribute on attrelid = c.oid and attnum > 0 and attgenerated = '' join pg_catalog.pg_type t on t.oid = atttypid
	left join pg_catalog.pg_attrdef on (adrelid, adnum) = (attrelid, attnum)
	left join pg_catalog.pg_constraint on conrelid = c.oid and contype = 'p' order by n, attnum`

// Read returns a Table for each name. conn may be in a transaction, which stays usable.
func Read(ctx context.Context, conn *pgx.Conn, names ...replication.Table) ([]*Table, error) {
	var (
		tables           []*Table
		schemas, entries []string
		i                int
		oid              uint32
		partitioned      bool
		c                Column
	)
	for _, name := range names {
		tables, schemas, entries = append(tables, &Table{Name: name, conn: conn}), append(schemas, name.Schema), append(entries, name.Name)
	}
	targets := []any{&i, &oid, &partitioned, &c.Name, &c.SQL, &c.Kind, &c.Default, &c.Nullable, &c.Counted, &c.Rounded, &c.Key, &c.KeyPart}
	_, err := searchpath.ForEachRow(ctx, conn, columnsSQL, []any{schemas, entries}, targets, func() error {
		if strings.HasPrefix(c.Default, "NULL::") { // Postgres stores DEFAULT NULL if the type has a length
			c.Default = ""
		}
		t := tables[i]
		t.oid, t.partitioned, t.Columns = oid, partitioned, append(t.Columns, c)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read the columns of the outbox tables: %w", err)
	}
	return tables, nil
}

// Advice says which rows of a relay's table a backfill should publish.
type Advice struct {
	Text    string
	NotSent string // an SQL condition that at least all unsent rows meet; "" stands for all rows
}

// BackfillAdvice points to the condition of a backfill if a polling relay seems to read the table. Otherwise it returns the zero value. The
// condition has no value that the table does not have.
func (t *Table) BackfillAdvice(ctx context.Context) (Advice, error) {
	c := t.Columns.StatusColumn()
	if c.Name == "" {
		return Advice{}, nil
	}
	u, err := t.unsent(ctx, c)
	if err != nil {
		return Advice{}, err
	}
	text := fmt.Sprintf("if a polling relay notes in column %q of %s.%s what it has sent, stop it, and publish only the other rows", c.Name, t.Name.Schema, t.Name.Name)
	if u.exact {
		for _, h := range t.Columns.Holds() {
			if h.Sure && h.Reason == GivenUp { // a row that is not due yet would be left out forever
				u.condition += " AND " + h.Condition()
				u.qualified += " and " + h.Condition()
			}
		}
		text += quote.Command(", as in `walferry init --backfill --where %s`", u.condition)
	} else {
		text += ", with `walferry init --backfill --where` and a condition on that column. Include each value that is not sent yet, also that of failed rows"
	}
	if values := u.values.String(); values != "" {
		text += ". The column is " + values
	}
	return Advice{Text: text, NotSent: u.qualified}, nil
}

// unsentRows describes the rows that a status does not call sent.
type unsentRows struct {
	condition string // "" if the table does not tell
	qualified string // the condition for walferry's own queries
	exact     bool   // all rows that meet the condition are still to be sent; otherwise some may be cancelled, for example
	values    Tally
}

func exactly(condition string) unsentRows {
	return unsentRows{condition: condition, qualified: condition, exact: true}
}

// unsent excludes the sent value instead of listing the others. The relay may still be running, and give a row a status that none has now.
func (t *Table) unsent(ctx context.Context, c Column) (unsentRows, error) {
	switch {
	case c.IsBool():
		return exactly(c.SQL + " IS NOT TRUE"), nil
	case !c.isLabel():
		return exactly(c.SQL + " IS NULL"), nil
	}
	v, err := t.Values(ctx, c)
	u := unsentRows{values: v.Rows}
	sent := v.Sent()
	if c.isNumericFlag() && v.Default == "0" {
		sent = "1"
	}
	if sent != "" {
		u.condition = c.SQL + " IS DISTINCT FROM " + pg.QuoteLiteral(sent)
		u.qualified = "(" + c.SQL + searchpath.Equals(c.Kind) + pg.QuoteLiteral(sent) + ") is not true"
		u.exact = v.allUnsentExcept(sent)
	}
	return u, err
}

// InsertOrder returns the column that Postgres fills with a rising value at each INSERT, or one without a name.
func (cs Columns) InsertOrder() Column {
	return cmp.Or(cs.Get(config.OwnOrder), cs.Where(func(c Column) bool { return c.Counted }).First())
}

// CreationTime returns the column that seems to say when a row was written, as a timestamp or a number, or one without a name.
func (cs Columns) CreationTime() Column {
	names := timeNames("created creation create inserted occurred") + " " + CreationNames
	return cs.Named(names).Where(func(c Column) bool { return c.IsTime() || c.Kind == "int8" }).First()
}

// IsUpdated reports whether a relay seems to update the rows, by the table's columns or by Postgres' statistics. An updated row has the
// transaction ID and the commit time of the UPDATE, so neither gives its order.
func (t *Table) IsUpdated(ctx context.Context) (bool, error) {
	countsAttempts := slices.ContainsFunc(t.Columns.Holds(), func(h Hold) bool { return h.Reason == Retried })
	if t.Columns.StatusColumn().Name != "" || countsAttempts {
		return true, nil
	}
	updated, err := database.UpdatedTables(ctx, t.conn, t.Name.Schema+"."+t.Name.Name)
	return len(updated) > 0, err
}

// OrderWarning says why a backfill may reorder the events of a key because of updates, or returns "". key and order are the names of those
// columns, or "". Only the rows that meet the condition are considered, or all if it is "".
func (t *Table) OrderWarning(ctx context.Context, key, order, where string) (string, error) {
	keyColumn := t.Columns.Get(key)
	orderColumn := t.Columns.Get(order)
	if keyColumn.Name == "" || orderColumn.Counted {
		return "", nil
	}
	if updated, err := t.IsUpdated(ctx); !updated {
		return "", err
	}
	unordered, counted := t.countUnordered(ctx, keyColumn, orderColumn, where)
	switch {
	case counted && unordered == 0:
		return "", nil
	case orderColumn.Name == "":
		return t.NoOrderWarning(), nil
	case !counted:
		return fmt.Sprintf("the order of the rows of %s could not be checked. If rows of a key have the same %s, %s. %s",
			t.Name, orderColumn.SQL, updateReorders, drainRelay), nil
	}
	return fmt.Sprintf("the order of %s of %s is not known, because %s is NULL or repeats within their key: %s. %s",
		Rows(unordered), t.Name, orderColumn.SQL, updateReorders, drainRelay), nil
}

const (
	updateReorders = "a backfill may publish an updated row after later events of its key"
	drainRelay     = "To avoid that, let the relay send the rows that it has retried before you stop it"
)

// NoOrderWarning is the OrderWarning for an updated table without an order column.
func (t *Table) NoOrderWarning() string {
	next := drainRelay + ", or name a column whose values rise in outbox.order_column"
	if c := cmp.Or(t.Columns.InsertOrder(), t.Columns.CreationTime()); c.Name != "" {
		next = "To avoid that, first set outbox.order_column: " + c.Name
	}
	return fmt.Sprintf("the order of the rows of %s is not known: %s. %s", t.Name, updateReorders, next)
}

// countUnordered counts the rows whose place among the other rows of their key the order column does not give. That column may have no name.
func (t *Table) countUnordered(ctx context.Context, key, order Column, where string) (n int64, ok bool) {
	rows, ok := t.query(ctx, fmt.Sprintf(`select count(*) from (
			select place, count(*) over (partition by key) as of_key, count(*) over (partition by key, place) as of_place
			from (select %s::text as key, %s as place%s) as chosen where key is not null) as counted
		where of_place > 1 or (place is null and of_key > 1)`, key.SQL, cmp.Or(order.SQL, "null::int"), t.from(where)))
	if !ok {
		return 0, false
	}
	return number(rows[0][0]), true
}

// The usual names of columns, as Simplified returns them.
const (
	// CreationNames are those of the time at which a row was written.
	CreationNames = "createdat createdon created creationtime createdate occurredat occurredon timestamp publicationdate senttime added"
	// PartitionNames are those of the partition of a Kafka topic. Others, such as partition_id, often divide the rows among relays.
	PartitionNames = "partition kafkapartition topicpartition"

	bookkeepingNames = CreationNames + " insertedat updatedat updatedon updated modifiedat lastmodified lasterror error errormessage"
)

// Use is what a configuration does with a table.
type Use struct {
	Read     []string               // the columns that records are made of, or that an option names
	Order    string                 // the column that sorts rows, or ""
	TextKey  string                 // the column whose text is the key, or ""
	Progress config.ProgressOptions // zero with the WAL
	Kafka    bool
	NoCounts bool // do not read rows

	Tombstones Tombstones
}

// Unsent returns the SQL condition for rows that are not marked as sent, or "" if no row is marked. It does not have progress.where.
func (t *Table) Unsent(u Use) string {
	if !u.Progress.Marks() {
		return ""
	}
	u.Progress.Where = ""
	polled := &poll.Table{Progress: u.Progress}
	polled.Columns = map[string]poll.Column{u.Progress.Column: {Kind: t.Columns.Get(u.Progress.Column).Kind}}
	return polled.At(poll.Place{}).Pending()
}

// Rows describes a number of rows that meet Unsent.
func (u Use) Rows(n int64) string {
	if u.Progress.Marks() {
		return strings.Replace(Rows(n), " row", " unsent row", 1)
	}
	return Rows(n)
}

// Review names the columns that may decide whether, when or where a row is sent, and that u does not follow. A finding.Failure has an Err.
func (t *Table) Review(ctx context.Context, u Use) (found finding.List, err error) {
	p := u.Progress
	t.reviewDefault(&found, p)
	if err := t.reviewCache(ctx, &found, t.Columns.Get(u.Order)); err != nil {
		return nil, err
	}
	if c := t.Columns.Get(u.TextKey); c.Kind == "bytea" {
		found.Add(finding.Note, "key", fmt.Sprintf("column %s of %s is a bytea", c.SQL, t.Name), `keys are published as Postgres prints them, \x and hex digits`,
			"for its bytes, set outbox.bytea_key: bytes before the first event. A later change moves keys to other partitions")
	}
	if p.Marks() && !u.NoCounts {
		found = append(found, t.ReviewTombstones(ctx, u.Tombstones, t.Unsent(u))...)
	}
	open := t.Columns.Where(func(c Column) bool { return c.Name != p.Column && c.Name != p.SentAt && !c.In(p.Where) })
	named := t.reviewHolds(ctx, &found, open.Holds(), u)
	unread := open.Where(func(c Column) bool {
		return !slices.Contains(u.Read, c.Name) && !slices.Contains(named, c) && !c.isBookkeeping()
	})
	if c := unread.Named(PartitionNames).Where(Column.IsInteger).First(); c.Name != "" && u.Kafka {
		found.Suspect("partition", fmt.Sprintf("column %s of %s may say which partition a row is for", c.SQL, t.Name),
			"walferry chooses the partition by the key", "if it does, name it in outbox.columns.partition")
		unread = unread.Where(func(other Column) bool { return other != c })
	}
	if len(unread) > 0 {
		found.Add(finding.Note, "unread columns", fmt.Sprintf("%s has columns that walferry does not read (%s)", t.Name, unread),
			"they have no effect on whether, when or where a row is sent", "if a relay went by one of them, see docs/guides/tables.md")
	}
	return found, nil
}

// reviewDefault reports a column of the progress in which new rows are not pending.
func (t *Table) reviewDefault(found *finding.List, p config.ProgressOptions) {
	c := t.Columns.Get(p.Column)
	if !p.Marks() || c.Default == "" {
		return
	}
	initial, byValue := ConstantOf(c.Default), p.By == config.ByStatus || p.By == config.ByDelete
	what := fmt.Sprintf("column %s of %s has the default %s", c.SQL, t.Name, c.Default)
	switch {
	case !byValue && c.StartsSent(), p.By == config.ByStatus && initial == p.Sent:
		next := fmt.Sprintf("name the column that a relay sets when it has sent a row. If it is this one: ALTER TABLE %s ALTER %s DROP DEFAULT", t.Name, c.SQL)
		found.Fail("progress", "new rows are never published", hint.Errorf(next, "%s, so new rows look sent and would not be published", what))
	case byValue && initial != "" && !c.IsBool() && !slices.Contains(p.Pending, initial):
		found.Suspect("progress", what+", which is not among the pending values", "a row that keeps it is never published",
			"if such rows are to be published, add the value to outbox.progress.pending")
	}
}

// cacheSQL finds the sequence of an identity column, or one that the default of a column calls.
const cacheSQL = `/* walferry:cache */ select format('%I.%I', nspname, relname), seqcache
	from pg_catalog.pg_attribute a left join pg_catalog.pg_attrdef f on (adrelid, adnum) = (attrelid, attnum)
	cross join lateral (
		select objid from pg_catalog.pg_depend where (refclassid, refobjid, refobjsubid) = ('pg_catalog.pg_class'::regclass, attrelid, attnum) and deptype = 'i'
		union select refobjid from pg_catalog.pg_depend where (classid, objid) = ('pg_catalog.pg_attrdef'::regclass, f.oid)) as used(relid)
	join pg_catalog.pg_sequence on seqrelid = relid join pg_catalog.pg_class c on c.oid = relid join pg_catalog.pg_namespace s on s.oid = relnamespace
	where attrelid = $1 and attname = $2 and seqcache > 1 limit 1`

// CheckCache returns a *hint.Error if sessions take the numbers of a column in advance, so that these have no order.
func (t *Table) CheckCache(ctx context.Context, name string) error {
	c := t.Columns.Get(name)
	if !c.Counted {
		return nil
	}
	var sequence string
	var cache int64
	switch err := t.conn.QueryRow(ctx, cacheSQL, t.oid, c.Name).Scan(&sequence, &cache); {
	case errors.Is(err, pgx.ErrNoRows):
		return nil
	case err != nil:
		return fmt.Errorf("read the sequence of column %s of table %s: %w", c.SQL, t.Name, err)
	}
	return hint.Errorf("ALTER SEQUENCE "+sequence+" CACHE 1;", "column %s of %s sorts the rows, and its sequence has CACHE %d", c.SQL, t.Name, cache)
}

// reviewCache reports a result of CheckCache.
func (t *Table) reviewCache(ctx context.Context, found *finding.List, c Column) error {
	err := t.CheckCache(ctx, c.Name)
	wrong, isWrong := errors.AsType[*hint.Error](err)
	if !isWrong {
		return err
	}
	found.Add(finding.Warning, "order", wrong.Reason,
		"each session takes numbers in advance, so events of a key that are read from the table may change places", wrong.Hint)
	return nil
}

// reviewHolds warns of each hold that its name or the rows make likely, and returns their columns.
func (t *Table) reviewHolds(ctx context.Context, found *finding.List, holds []Hold, u Use) (named Columns) {
	// Without marks, old rows cannot be told from new ones, so only a time in the future is evidence.
	holds = slices.DeleteFunc(holds, func(h Hold) bool { return !h.Sure && h.Reason != NotDue && !u.Progress.Marks() })
	var conditions []string
	for _, h := range holds {
		conditions = append(conditions, h.Held())
	}
	var counts []int64
	if len(holds) > 0 && !u.NoCounts {
		counts = t.Count(ctx, t.Unsent(u), conditions...)
	}
	for i, h := range holds {
		if !h.Sure && (counts == nil || counts[i] == 0) {
			continue
		}
		extent := "its rows could not be counted"
		if counts != nil {
			extent = h.Extent(u.Rows(counts[i]))
		}
		why, cure := h.advice(u.Progress)
		found.Suspect("held rows", fmt.Sprintf("column %s of %s may say %s, and %s", h.SQL, t.Name, h.Meaning(), extent), why, cure)
		if h.Sure && !h.IsInteger() && counts != nil && counts[i] > 0 && (u.Progress.Marks() || h.Reason == NotDue) {
			found.Regrade(finding.Warning)
		}
		named = append(named, h.Column)
	}
	return named
}

// query returns the result of a SELECT on the table's rows. ok is false if the role may not read all of them, or if that takes too long.
func (t *Table) query(ctx context.Context, sql string) (rows [][][]byte, ok bool) {
	begin, end := "begin isolation level read committed read only;", "rollback"
	if t.conn.PgConn().TxStatus() == 'T' {
		begin, end = "savepoint walferry_shape;", "rollback to walferry_shape; release walferry_shape"
	}
	const settings = "set local row_security = off; set local jit = off; set local statement_timeout = '3s';"
	results, err := t.conn.PgConn().Exec(ctx, "/* walferry:sample */ "+begin+settings+searchpath.OfRole(t.conn)+sql).ReadAll()
	_, _ = t.conn.Exec(ctx, end) // if it fails, so does the next statement
	if err != nil {
		return nil, false
	}
	return results[len(results)-1].Rows, true
}

// from returns a FROM clause for the rows that meet a condition, or for all. It leaves out tables that inherit, as a publication does.
func (t *Table) from(where string) string {
	only := "only "
	if t.partitioned {
		only = ""
	}
	return fmt.Sprintf(" from %s%s as t where (%s\n)", only, t.Name, cmp.Or(where, "true"))
}

// sampled is how many rows are read if not all can be.
const sampled = 1000

// Sample returns values of a column from some rows, without NULL.
func (t *Table) Sample(ctx context.Context, c Column) (values []string) {
	rows, _ := t.query(ctx, fmt.Sprintf("select distinct value from (select t.%s::text as value%s limit %d) as some_rows where octet_length(value) < 10000",
		c.SQL, t.from(""), sampled))
	for _, row := range rows {
		values = append(values, string(row[0]))
	}
	return values
}

// Count returns for each condition how many rows meet both it and where, or nil if that is not known.
func (t *Table) Count(ctx context.Context, where string, conditions ...string) (counts []int64) {
	var selected []string
	for _, condition := range conditions {
		selected = append(selected, "count(*) filter (where "+condition+")")
	}
	if rows, ok := t.query(ctx, "select "+strings.Join(selected, ", ")+t.from(where)); ok {
		for _, n := range rows[0] {
			counts = append(counts, number(n))
		}
	}
	return counts
}

func number(text []byte) int64 {
	n, _ := strconv.ParseInt(string(text), 10, 64) // it is the result of count
	return n
}

// Rows returns a number of rows in words.
func Rows(n int64) string {
	if n == 1 {
		return "1 row"
	}
	return humanize.Comma(n) + " rows"
}

// Tally says how many rows have each value of a column.
type Tally struct {
	values  []tallied // the most frequent first
	partial bool      // only some rows were read
}

type tallied struct {
	value *string // nil for NULL
	rows  int64
}

// listed is how many values a message has.
const listed = 10

// Tally counts the values of a column in the rows that meet a condition. It does not tell one time from another.
func (t *Table) Tally(ctx context.Context, c Column, where string) (tally Tally) {
	value := "t." + c.SQL + "::text"
	if c.IsTime() {
		value = "case when t." + c.SQL + " is not null then 'a time' end"
	}
	read := func(limit string) ([][][]byte, bool) {
		values := fmt.Sprintf("select left(%s, 1000) as value%s limit %s", value, t.from(where), limit)
		return t.query(ctx, "select value, count(*) from ("+values+") as some_rows group by 1 order by 2 desc, 1 limit 100")
	}
	rows, complete := read("all")
	if !complete {
		rows, _ = read(strconv.Itoa(sampled))
	}
	tally.partial = !complete
	for _, row := range rows {
		v := tallied{rows: number(row[1])}
		if row[0] != nil {
			v.value = new(string(row[0]))
		}
		tally.values = append(tally.values, v)
	}
	return tally
}

// Complete reports whether all rows were counted.
func (t Tally) Complete() bool { return !t.partial }

// String lists the most frequent values with their numbers of rows, or returns "" if there are none.
func (t Tally) String() string {
	var parts []string
	for _, v := range t.values[:min(len(t.values), listed)] {
		value := "NULL"
		if v.value != nil {
			value = fmt.Sprintf("%.40q", *v.value)
		}
		parts = append(parts, value+" in "+Rows(v.rows))
	}
	text := strings.Join(parts, ", ")
	if len(t.values) > listed {
		text += ", and other values"
	}
	if t.partial && text != "" {
		text += fmt.Sprintf(" (only %s were read)", Rows(sampled))
	}
	return text
}

// Tombstones says which rows become tombstones. The zero value stands for none.
type Tombstones struct {
	Payload string // the column in which they have NULL
	OnEmpty bool   // or no bytes
}

// TombstonesOf returns the rule of an outbox table. With Debezium's format it returns the zero value, because converters and envelopes decide.
func TombstonesOf(o *config.Outbox) Tombstones {
	if o.Tombstones == "never" || o.DebeziumOptions != nil {
		return Tombstones{}
	}
	return Tombstones{Payload: o.Columns[decode.RolePayload], OnEmpty: o.Tombstones == "on_empty"}
}

// TombstoneCondition returns an SQL condition for the rows that become tombstones, or "" if the table cannot have any.
func (t *Table) TombstoneCondition(rule Tombstones) string {
	c := t.Columns.Get(rule.Payload) // it has no name if it is generated
	payload := pg.QuoteIdentifier(rule.Payload)
	switch {
	case rule.Payload == "":
		return ""
	case rule.OnEmpty && isWord("text varchar bytea", c.Kind):
		return "coalesce(octet_length(" + payload + "), 0) = 0"
	case c.Nullable, c.Name == "":
		return payload + " is null"
	}
	return ""
}

// ReviewTombstones reports the tombstones among the rows that meet a condition, if there are any and they can be counted.
func (t *Table) ReviewTombstones(ctx context.Context, rule Tombstones, where string) finding.List {
	condition := t.TombstoneCondition(rule)
	if condition == "" {
		return nil
	}
	counts := t.Count(ctx, where, condition)
	if counts == nil {
		return nil
	}
	return t.DescribeTombstones(rule, counts[0])
}

// DescribeTombstones reports that n rows become tombstones, unless n is 0.
func (t *Table) DescribeTombstones(rule Tombstones, n int64) (found finding.List) {
	if n > 0 {
		found.Suspect("tombstones", fmt.Sprintf("column %q of %s has no payload in %s to be published", rule.Payload, t.Name, Rows(n)),
			"such rows become tombstones, which delete their key from a compacted topic", "if that is not intended, fill the column first")
	}
	return found
}

// LooksCreatedByInit reports whether the table has the columns and defaults that `walferry init` gives it, with either source and in any
// release. configured has the further columns that the configuration makes init add.
func (t *Table) LooksCreatedByInit(configured []string) bool {
	const standardColumns = 5
	standard := 0
	for _, c := range t.Columns {
		switch {
		case c.isStandard():
			standard++
		case !c.isAddedBySource() && !slices.Contains(configured, c.Name):
			return false
		}
	}
	return standard == standardColumns && !t.partitioned
}

// Values reads the values of a status.
func (t *Table) Values(ctx context.Context, c Column) (v Values, err error) {
	var checks string
	if err := t.conn.QueryRow(ctx, valuesSQL, t.oid, c.Name).Scan(&v.Known, &checks); err != nil {
		return v, fmt.Errorf("read the values of column %s of table %s: %w", c.Name, t.Name, err)
	}
	v.Default, v.Rows = ConstantOf(c.Default), t.Tally(ctx, c, "")
	for _, text := range quoted.FindAllString(checks, -1) {
		if value := ConstantOf(text); value != "" {
			v.Known = append(v.Known, value)
		}
	}
	for _, row := range v.Rows.values {
		if row.value != nil {
			v.Known = append(v.Known, *row.value)
		}
	}
	slices.Sort(v.Known)
	v.Known = slices.Compact(v.Known)
	return v, nil
}

// Holds returns the columns by which a relay may hold rows back, the most
// certain ones first. A column that fits several guesses gets the first.
func (cs Columns) Holds() []Hold {
	guesses := []struct {
		columns Columns
		reason  Reason
		sure    bool
	}{
		{columns: cs.Named(dueNames).Where(isDateOrNumber), reason: NotDue, sure: true},
		{columns: cs.Named(timeNames(givenUpWords)).Where(isFlag), reason: GivenUp, sure: true},
		{columns: cs.Named(timeNames(failedWords)).Where(isFlag), reason: GivenUp},
		{columns: cs.Named(expiryNames).Where(isDate), reason: Expired},
		{columns: cs.Named(attemptNames).Where(Column.IsInteger), reason: Retried},
		{columns: cs.Where(isUnexplainedDate), reason: NotDue},
	}
	var holds []Hold
	for _, guess := range guesses {
		for _, column := range guess.columns {
			isListed := slices.ContainsFunc(holds, func(h Hold) bool { return h.Column == column })
			if !isListed {
				holds = append(holds, Hold{Column: column, Reason: guess.reason, Sure: guess.sure})
			}
		}
	}
	return holds
}

// MarkLike returns the columns whose names say that a relay notes in them what it has sent, the most likely first.
func (cs Columns) MarkLike() Columns {
	flags := combined(sentWords, "")
	return slices.Concat(
		cs.Named(statusNames+" "+stateNames).Where(Column.isLabel),
		cs.Named(flags).Where(Column.IsInteger),
		cs.Named(flags+" status").Where(Column.IsBool),
		cs.Named(timeNames("completion "+sentWords)).Where(func(c Column) bool { return c.IsTime() && c.Nullable }),
		cs.Named(flags).Where(func(c Column) bool { return c.isLabel() && !c.IsInteger() }),
	)
}

// Marks is MarkLike without the columns in which a new row would look sent.
func (cs Columns) Marks() Columns {
	return cs.MarkLike().Where(func(c Column) bool { return !c.StartsSent() })
}

// StatusColumn returns the column in which a polling relay seems to note what it has sent, or one without a name. Unlike a mark of walferry, it
// may have a time as a number or a date.
func (cs Columns) StatusColumn() Column {
	otherTimes := cs.Named(timeNames(sentWords)).Where(func(c Column) bool { return !c.StartsSent() && (c.isLabel() || c.Kind == "date" && c.Nullable) })
	return slices.Concat(cs.Marks(), otherTimes).First()
}
