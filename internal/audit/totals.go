package audit

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

// Totals are the sums of the acknowledged rows of one table, including those that became dead letters. The same type
// holds the corrections of a table; the fields say what differs there.
type Totals struct {
	// id is random and not 0. It changes when counting begins anew. Corrections have the id of the totals that they
	// belong to.
	id uint32
	// method is the Table.method by which the rows were hashed. In corrections, it is the Table.ageColumnHash of their
	// periods instead.
	method uint32
	// oid is 0 unless Table.ByOID is set. Corrections always have it, and use it to follow a renamed table.
	oid uint32
	// basis is the table's Basis when counting began. It is zero if rows may have been sent before that. In
	// corrections, it is the Basis of the last audit.
	basis Basis
	// edition grows each time that rows may have been sent without being counted. In corrections, it is the edition of
	// the last comparison of the whole table.
	edition uint32
	// uncounted has the ages of the uncounted rows of the latest edition only.
	uncounted Span
	// periods has the sums. In corrections, a count may be negative, and the periods have notes.
	periods periods
}

// Basis is a fingerprint of everything in the catalog that decides how the values of a table are printed. If it
// changes, the same rows may have other hashes. The zero Basis is unknown.
type Basis struct {
	identity uint32 // the table itself, its id and its time
	content  uint32 // the other columns
}

// basisOfNewTable is the Basis of a table that a bridge counts from its first event on. A migration may have altered it
// before the bridge could read the catalog. This value equals no real Basis, whose hashes are odd, so the first audit
// allows for other hashes, but not for more rows.
func basisOfNewTable() Basis { return Basis{identity: 2} }

// NewTotals returns empty totals. If no row of the table was sent so far, pass its result of ReadBases: then every row
// that is not counted is unsent. With the zero Basis, the rows that the first audit finds uncounted are unknown.
func NewTotals(t *Table, b Basis) *Totals {
	return &Totals{id: newID(), method: t.method(), basis: b}
}

// Fit reports whether the totals, which may be nil, were counted with the columns of t.
func (s *Totals) Fit(t *Table) bool { return s != nil && s.method == t.method() }

// belongTo reports whether the totals hold for the table that has their name now.
func (s *Totals) belongTo(oid uint32) bool { return s.oid == 0 || s.oid == oid }

// Add counts a row, and keeps at most limit periods.
func (s *Totals) Add(r Row, limit int) {
	if r != (Row{}) {
		s.periods.addWithin(r.period(), limit)
	}
}

// Remove undoes Add.
func (s *Totals) Remove(r Row) {
	if r != (Row{}) {
		s.periods.add(r.period().negated())
	}
}

// NoteUncounted records that rows of these ages may have been sent without being counted. Their difference is then
// unknown, and no alarm.
func (s *Totals) NoteUncounted(ages Span) {
	if ages != (Span{}) {
		s.edition++
		s.uncounted = ages
	}
}

// Withdraw forgets all that was counted, and with that its corrections.
func (s *Totals) Withdraw() { *s = Totals{id: newID(), method: s.method, oid: s.oid} }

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
	// Delivered has an SQL condition on the alias t for each polled table. It selects the rows that the source takes
	// for delivered.
	Delivered map[Key]string
}

// Bytes returns the stored form of the totals.
func (s *Totals) Bytes() []byte { return s.appendTo([]byte{version}) }

func (s *Totals) appendTo(b []byte) []byte {
	b = appendHashes(b, s.id, s.method, s.basis.identity, s.basis.content)
	b = appendNumbers(b, int64(s.oid), int64(s.edition), int64(s.uncounted.From), int64(s.uncounted.To))
	return s.periods.appendTo(b)
}

// BeganNew reports whether a table has the totals of Stream.BeginNew.
func (c Counts) BeganNew(oid uint32, name string) bool {
	isNew := func(t *Totals) bool { return t != nil && t.oid == oid && t.basis == basisOfNewTable() }
	return isNew(c.Totals[keyOfOID(oid)]) || isNew(c.Totals[KeyOf(name)])
}
