package audit

import (
	"encoding/hex"
	"fmt"
	"math/bits"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/walferry/walferry/decode"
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
