package audit

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// Totals are the sums of the rows that the bridge has passed in one table. The same type holds their corrections.
type Totals struct {
	id     uint32 // random; new totals have another
	method uint32 // see Table.method; corrections have the Table.dating of their periods instead
	oid    uint32 // only in corrections, which follow a renamed table by it
	// basis is that of the table when counting began, or zero if earlier rows may have been sent. Corrections have that of the last audit.
	basis Basis
	// edition grows when rows were sent that could not be counted. uncounted has their ages for the latest edition.
	edition   uint32
	uncounted Span
	periods   periods
}

// Basis stands for all in the catalog that decides how the values of a table are printed.
type Basis struct {
	identity uint32 // the table itself, its id and its time
	content  uint32 // the other columns
}

// NewTotals returns empty totals. If no row of the table was sent so far, pass its result of ReadBases: then every row that is not counted
// is unsent. With the zero Basis, the rows that the first audit finds uncounted are unknown.
func NewTotals(t *Table, b Basis) *Totals {
	return &Totals{id: newID(), method: t.method(), basis: b}
}

// Fit reports whether the totals, which may be nil, were counted with the columns of t.
func (s *Totals) Fit(t *Table) bool { return s != nil && s.method == t.method() }

// Add counts a row, and keeps at most limit periods.
func (s *Totals) Add(r Row, limit int) {
	if r != (Row{}) {
		s.periods.addWithin(r.period(), limit)
	}
}

// Remove undoes Add.
func (s *Totals) Remove(r Row) {
	if r != (Row{}) {
		s.periods.add(period{Span: r.Span(), sum: sum{}.minus(r.period().sum)})
	}
}

// NoteUncounted records that rows of these ages may have been sent without being counted. Their difference is then unknown, and no alarm.
func (s *Totals) NoteUncounted(ages Span) {
	if ages != (Span{}) {
		s.edition++
		s.uncounted = ages
	}
}

// Withdraw forgets all that was counted, and with that its corrections.
func (s *Totals) Withdraw() { *s = Totals{id: newID(), method: s.method} }

func newID() uint32 { return rand.Uint32() | 1 }

// shrinkAll makes the tables fit into one record.
func shrinkAll(tables map[Key]*Totals) {
	now := MinuteOf(time.Now())
	for _, t := range tables {
		t.periods.shrink(periodsEach(len(tables)), now)
	}
}

// Clone returns a copy.
func (s *Totals) Clone() *Totals {
	c := *s
	c.periods = slices.Clone(s.periods)
	return &c
}

// Key identifies a table among the totals of its database.
type Key uint64

// KeyOf returns the Key of schema.table.
func KeyOf(table string) Key { return Key(xxhash.Sum64String(table)) }

// Counts is what a source has counted up to one moment.
type Counts struct {
	Totals map[Key]*Totals
	// Delivered has an SQL condition on the alias t for each polled table. It selects the rows that the source takes for delivered.
	Delivered map[Key]string
}
