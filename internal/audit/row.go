package audit

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/replication"
)

// Table says how the rows of an outbox table, or of a pattern, are counted.
type Table struct {
	decode.Table
	// Obstacle, if not "", says why the configuration does not allow an audit of the table.
	Obstacle string
	// Match is set if a pattern has found the table. No command corrects the totals of an unfit match.
	Match table.Match
	// ByOID is for a Stream. It says that the totals do not pass to another table with the same name.
	ByOID bool

	age     int   // index in Columns of the column that tells the age of a row
	content []int // indexes in Columns of the other columns that are hashed, apart from the id
	hashed  int   // how many bytes of a value are hashed
}

// maxHashed is the most bytes of a value that are hashed.
const maxHashed = 1 << 20

// NewTable returns the Table for t, whose columns include timeColumn unless that is "". marks are the columns that
// polling updates. Values are hashed as far as a source keeps them, which depends on maxRecord.
func NewTable(t decode.Table, timeColumn string, marks []string, maxRecord int) *Table {
	a := &Table{Table: t, age: max(t.Columns.Index(timeColumn), decode.RoleID), hashed: min(2*maxRecord, maxHashed)}
	for i, c := range t.Columns {
		first := t.Columns.Index(c.Name)
		isIDOrAge := first == decode.RoleID || first == a.age
		isMark := slices.Contains(marks, c.Name)
		isListed := slices.Contains(a.content, first) // one column may have several roles
		if t.Columns.Needed(i) && !isIDOrAge && !isMark && !isListed {
			a.content = append(a.content, first)
		}
	}
	if timeColumn != "" && slices.Contains(marks, timeColumn) {
		a.Obstacle = "its time_column is set only when a row is marked"
	}
	return a
}

// String returns schema.table.
func (t *Table) String() string { return t.Schema + "." + t.Name }

func (t *Table) relation() replication.Table {
	return replication.Table{Schema: t.Schema, Name: t.Name}
}

func (t *Table) hasTimeColumn() bool { return t.age != decode.RoleID }

// readColumns returns the indexes of the columns that a Row is made of: first the id, and last the content.
func (t *Table) readColumns() []int {
	return slices.Concat(slices.Compact([]int{decode.RoleID, t.age}), t.content)
}

// method identifies how rows are hashed. Totals that were counted by another method cannot be compared.
func (t *Table) method() uint32 {
	text := fmt.Sprint(t.hashed, t.hasTimeColumn())
	for _, i := range t.readColumns() {
		text += "\x00" + t.Columns[i].Name
	}
	return uint32(xxhash.Sum64String(text))
}

// ageColumnHash identifies the column that tells the age of a row.
func (t *Table) ageColumnHash() uint32 { return uint32(xxhash.Sum64String(t.Columns[t.age].Name)) }

// Row is what one row adds to the totals. The zero Row stands for none.
type Row struct {
	// Minute is the age of the row, and chooses its period. The time column is not hashed.
	Minute Minute
	// ID is a hash of the row's id.
	ID uint32
	// Content is a hash of the id and of the other published columns.
	Content uint64
}

// Span returns the minute of the row.
func (r Row) Span() Span { return r.Minute.span() }

func (r Row) period() period {
	return period{Span: r.Span(), sum: sum{rows: 1, ids: r.ID, content: r.Content}}
}

// Row returns the Row of an event that has the columns of t. Sums of its hashes are stored, so they must not change.
func (t *Table) Row(ev *decode.Event) Row {
	const odd = 0x9e3779b97f4a7c15
	id := t.hash(ev.ID)
	r := Row{ID: uint32(id), Content: id}
	for _, i := range t.content { // the mix is not linear, so the sum changes if two rows exchange their values
		high, low := bits.Mul64(bits.RotateLeft64(r.Content, 23)^t.hash(ev.Value(i)), odd)
		r.Content = high ^ low
	}
	r.Minute = t.minute(ev)
	return r
}

func (t *Table) minute(ev *decode.Event) Minute {
	if t.hasTimeColumn() {
		return minuteOfTime(ev.Value(t.age))
	}
	return minuteOfUUID(ev.ID)
}

func (t *Table) hash(value []byte) uint64 {
	if value == nil {
		return 1
	}
	return xxhash.Sum64(value[:min(len(value), t.hashed)])
}

// IsUUIDv7 reports whether an id tells the age of its row.
func IsUUIDv7(id string) bool { return minuteOfUUID([]byte(id)) != undated }

// minuteOfUUID returns the age of a UUIDv7, which begins with 48 bits of milliseconds (RFC 9562, 5.7).
func minuteOfUUID(id []byte) Minute {
	if len(id) != 36 {
		return undated
	}
	hyphens := [...]byte{id[8], id[13], id[18], id[23]}
	isVersion7 := id[14] == '7'
	if string(hyphens[:]) != "----" || !isVersion7 {
		return undated
	}
	var head [6]byte
	if _, err := hex.Decode(head[:4], id[:8]); err != nil {
		return undated
	}
	if _, err := hex.Decode(head[4:], id[9:13]); err != nil {
		return undated
	}
	var ms int64
	for _, b := range head {
		ms = ms<<8 | int64(b)
	}
	return MinuteOf(time.UnixMilli(ms))
}

// minuteOfTime returns the age of a timestamptz, timestamp or date. Our sessions print them in ISO style and in UTC.
func minuteOfTime(text []byte) Minute {
	switch {
	case string(text) == "-infinity", len(text) > 3 && string(text[len(text)-3:]) == " BC":
		return 0
	case string(text) == "infinity":
		return lastMinute
	case len(text) < len(time.DateOnly):
		return undated
	case number(text[:5]) >= 0: // a year of five digits or more
		return lastMinute
	}
	year := number(text[:4])
	month := number(text[5:7])
	day := number(text[8:10])
	var hour, minute int
	if len(text) >= len(time.DateTime) {
		hour = number(text[11:13])
		minute = number(text[14:16])
	}
	if min(year, month, day, hour, minute) < 0 {
		return undated
	}
	return MinuteOf(time.Date(year, time.Month(month), day, hour, minute, 0, 0, time.UTC))
}

// number returns the value of decimal digits, or -1.
func number(digits []byte) (n int) {
	for _, d := range digits {
		if d < '0' || d > '9' {
			return -1
		}
		n = 10*n + int(d-'0')
	}
	return n
}

// catalog is what Postgres' catalog says of a Table.
type catalog struct {
	OID         uint32
	Role        string
	Partitioned bool
	Hidden      bool       // row-level security applies to the role
	Index       IndexOrder // of the table's index on the age
	Order       IndexOrder // that all partitions have; their indexes may differ from their parent's
	Updated     bool       // the statistics have an UPDATE, or are off
	Parts       []part     // the table and its partitions
	Columns     []column   // in the order of Table.readColumns
}

type part struct {
	OID, File uint32
	Attached  string // changes when it is attached again
}

type column struct {
	Name     string
	Output   string // the function that prints its values; "" if there is no such column
	Version  string // changes when its values may be printed differently
	Readable bool
	Long     bool // its type does not limit the length of values
}

// leavesSQL is the array of those parts in catalogSQL that store rows.
const leavesSQL = `array(select p.oid from pg_catalog.pg_class p where p.oid = any(tree) and p.relkind = 'r')`

var catalogSQL = `/* walferry:audited */ select json_build_object('OID', c.oid::bigint, 'Role', current_user, 'Partitioned', relkind = 'p',
	'Hidden', row_security_active(c.oid),
	'Index', ` + IndexOrderSQL("array[c.oid]", "$4") + `,
	'Order', ` + IndexOrderSQL(leavesSQL, "$4") + `,
	'Updated', not current_setting('track_counts')::bool or exists (select from unnest(tree) p where pg_stat_get_tuples_updated(p) > 0)
		or relkind = 'p' and exists (select from unnest(tree) p where pg_stat_get_tuples_deleted(p) > 0), -- how a move to another partition is counted
	'Parts', (select json_agg(json_build_object('OID', p.oid::bigint, 'File', p.relfilenode::bigint, 'Attached', i.xmin::text) order by p.oid)
		from pg_catalog.pg_class p left join pg_catalog.pg_inherits i on inhrelid = p.oid and inhseqno = 1 where p.oid = any(tree)),
	'Columns', (select json_agg(json_build_object('Name', name, 'Output', typoutput::text,
			'Version', concat_ws(' ', attnum, a.xmin, (select string_agg(enumlabel, ' ' order by e.oid) from pg_catalog.pg_enum e
				where enumtypid in (y.oid, typbasetype, typelem))),
			'Readable', has_schema_privilege(s.oid, 'USAGE') and has_column_privilege(c.oid, attnum, 'SELECT'),
			'Long', attlen < 0 and atttypmod < 0) order by n)
		from unnest($3::name[]) with ordinality as w(name, n) left join pg_catalog.pg_attribute a on attrelid = c.oid and attname = name
		left join pg_catalog.pg_type y on y.oid = atttypid))::text
	from pg_catalog.pg_class c join pg_catalog.pg_namespace s on s.oid = relnamespace, lateral (select ` + table.Tree("c.oid") + ` as tree offset 0) parts
	where ` + table.Named("$1", "$2")

// describe returns the zero catalog if there is no such table. It takes no lock.
func (t *Table) describe(ctx context.Context, conn *pgx.Conn) (c catalog, err error) {
	var names []string
	for _, i := range t.readColumns() {
		names = append(names, t.Columns[i].Name)
	}
	var text string
	err = conn.QueryRow(ctx, catalogSQL, t.Schema, t.Name, names, t.Columns[t.age].Name).Scan(&text)
	if errors.Is(err, pgx.ErrNoRows) {
		return c, nil
	}
	if err == nil {
		err = json.Unmarshal([]byte(text), &c)
	}
	if err != nil {
		return c, fmt.Errorf("look up table %s for the audit: %w", t.relation(), err)
	}
	return c, nil
}

// same reports whether the table has the same rows and values as at o, apart from what INSERT, UPDATE and DELETE have
// changed.
func (c *catalog) same(o *catalog) bool {
	return slices.Equal(c.Parts, o.Parts) && slices.Equal(c.Columns, o.Columns)
}

func (t *Table) ageColumn(c *catalog) column { return c.Columns[slices.Index(t.readColumns(), t.age)] }

func (t *Table) basis(c *catalog) Basis {
	hash := func(text string, columns []column) uint32 {
		for _, col := range columns {
			text += "\x00" + col.Version
		}
		return uint32(xxhash.Sum64String(text)) | 1
	}
	first := max(len(c.Columns)-len(t.content), 0)
	return Basis{identity: hash(fmt.Sprint(c.OID), c.Columns[:first]), content: hash("", c.Columns[first:])}
}

// ReadBases returns the present Basis of each table. It needs no right on them.
func ReadBases(ctx context.Context, conn *pgx.Conn, tables ...*Table) (map[Key]Basis, error) {
	bases := map[Key]Basis{}
	for _, t := range tables {
		c, err := t.describe(ctx, conn)
		if err != nil {
			return nil, err
		}
		bases[KeyOf(t.String())] = t.basis(&c)
	}
	return bases, nil
}

// Obstacle says why a table is not audited.
type Obstacle struct {
	Table  string `json:"table"`
	Reason string `json:"reason"`
	Hint   string `json:"hint,omitempty"`
}

func (o *Obstacle) String() string { return "table " + o.Table + " is not audited: " + o.Reason }

// Check returns what keeps a running bridge with the role of conn from auditing the table, or nil.
func (t *Table) Check(ctx context.Context, conn *pgx.Conn) (*Obstacle, error) {
	c, err := t.describe(ctx, conn)
	if err != nil {
		return nil, err
	}
	return t.obstacle(&c, true), nil
}

// ShowsUnsent reports whether a running bridge could raise an alarm for the rows of the table. That also needs their age.
func (t *Table) ShowsUnsent(ctx context.Context, conn *pgx.Conn) (shows bool, _ error) {
	if obstacle, err := t.Check(ctx, conn); obstacle != nil || err != nil {
		return false, err
	}
	sql := fmt.Sprintf("/* walferry:undated */ select bool_or(undated) is not true from (select %s as undated from %s limit 10000) first", t.undatedSQL(), t.relation())
	err := searchpath.QueryRow(ctx, conn, sql).Scan(&shows)
	return shows, err
}

// Unfit is Check for an external table on which `walferry init` has yet to grant the rights.
func (t *Table) Unfit(ctx context.Context, conn *pgx.Conn) (*Obstacle, error) {
	c, err := t.describe(ctx, conn)
	if err != nil {
		return nil, err
	}
	c.Hidden = false
	for i := range c.Columns {
		c.Columns[i].Readable = true
	}
	return t.obstacle(&c, true), nil
}

func (t *Table) obstacle(c *catalog, needsIndex bool) *Obstacle {
	because := func(reason, hint string) *Obstacle { return &Obstacle{Table: t.String(), Reason: reason, Hint: hint} }
	if t.Obstacle != "" {
		return because(t.Obstacle, "change that, or set audit to false")
	}
	if c.OID == 0 {
		return because("it does not exist", "correct outbox.table")
	}
	role := pg.QuoteIdentifier(c.Role)
	for _, col := range c.Columns {
		if col.Output == "" {
			return because(fmt.Sprintf("it has no column %q", col.Name), "correct the configuration, or finish the table's migration")
		}
		if !col.Readable {
			return because("role "+role+" may not read it",
				fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s; GRANT SELECT ON %s TO %[2]s;", pg.QuoteIdentifier(t.Schema), role, t.relation()))
		}
	}
	age := t.ageColumn(c)
	ageOutputs := []string{"uuid_out", "textout", "varcharout", "bpcharout"}
	if t.hasTimeColumn() {
		ageOutputs = []string{"timestamptz_out", "timestamp_out", "date_out"}
	}
	switch {
	case c.Hidden:
		return because("row-level security would hide rows from role "+role, "ALTER ROLE "+role+" BYPASSRLS;")
	case !slices.Contains(ageOutputs, age.Output):
		return because(fmt.Sprintf("column %q does not tell the age of a row", age.Name), SetTimeColumn)
	case needsIndex && c.Index == NoIndex:
		how := "CONCURRENTLY "
		if c.Partitioned {
			how = "" // Postgres cannot do that
		}
		return because(fmt.Sprintf("no index begins with column %q", age.Name),
			fmt.Sprintf("CREATE INDEX %sON %s (%s);", how, t.relation(), pg.QuoteIdentifier(age.Name)))
	}
	return nil
}

// SetTimeColumn is the hint for rows whose age is not known.
const SetTimeColumn = "set outbox.time_column to a column of type timestamptz, timestamp or date"

// Around returns the Span of the minute of a row of t.
func (t *Table) Around(ev *decode.Event) Span { return t.minute(ev).span() }

// AppendTo appends the stored form of the row.
func (r Row) AppendTo(b []byte) []byte {
	return binary.BigEndian.AppendUint64(appendHashes(b, uint32(r.Minute), r.ID), r.Content)
}
