package prune

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// model is an outbox table with the truth about each of its rows. That truth follows from what has happened, and not from what walferry has stored.
type model struct {
	t      *testing.T
	random *rand.Rand
	trace  []string

	rows    []*modelRow
	running []uint64 // transactions
	nextXID uint64
	ids     int
	updated time.Time // the first update since the statistics were reset
	resets  int
	doubted bool // something has happened after which prune may keep delivered rows
}

// modelRow is a row of the table.
type modelRow struct {
	id, key string
	xid     uint64
	leaf    uint32
	old     bool
	class   byte // with polling

	passed    bool          // the source will not send it any more
	delivered bool          // the broker has it
	givenUp   bool          // a person, or another relay, answers for it
	letter    *state.Letter // nil unless it is an open dead letter
}

func (r *modelRow) accounted() bool { return (r.delivered || r.givenUp) && r.letter == nil }

func (m *model) note(format string, args ...any) {
	m.trace = append(m.trace, fmt.Sprintf(format, args...))
}

func (m *model) fail(r *modelRow, what string) {
	m.t.Helper()
	m.t.Fatalf("row %s %s: %+v\n\t%s", r.id, what, *r, strings.Join(m.trace, "\n\t"))
}

func (m *model) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("%v\n\t%s", err, strings.Join(m.trace, "\n\t"))
	}
}

// committed returns the rows that a query sees.
func (m *model) committed() []*modelRow {
	return slices.DeleteFunc(slices.Clone(m.rows), func(r *modelRow) bool { return slices.Contains(m.running, r.xid) })
}

// some returns one of the committed rows that meet a condition, or nil.
func (m *model) some(condition func(*modelRow) bool) *modelRow {
	rows := slices.DeleteFunc(m.committed(), func(r *modelRow) bool { return !condition(r) })
	if len(rows) == 0 {
		return nil
	}
	return rows[m.random.IntN(len(rows))]
}

func (m *model) newXID() uint64 {
	m.nextXID++
	return m.nextXID - 1
}

func (m *model) snapshot() string {
	xmin := slices.Min(append([]uint64{m.nextXID}, m.running...))
	return fmt.Sprintf("%d:%d:%s", xmin, m.nextXID, strings.ReplaceAll(strings.Trim(fmt.Sprint(m.running), "[]"), " ", ","))
}

// insert adds some rows in a transaction, which may stay open.
func (m *model) insert() {
	xid := m.newXID()
	if m.random.IntN(6) == 0 {
		m.running = append(m.running, xid)
	}
	for range 1 + m.random.IntN(3) {
		m.ids++
		r := &modelRow{id: fmt.Sprint(m.ids), key: fmt.Sprint("k", m.random.IntN(5)), xid: xid, leaf: presentLeaf, old: m.random.IntN(5) > 0, class: table.ClassPending}
		if r.old && m.random.IntN(3) == 0 {
			r.leaf = expiredLeaf
		}
		m.rows = append(m.rows, r)
	}
	m.note("transaction %d inserts up to row %d; running: %v", xid, m.ids, m.running)
}

func (m *model) commitAll() {
	m.note("transactions %v commit", m.running)
	m.running = nil
}

// remove judges that prune removes a row. On a compacted topic, the other rows of a key show whether an unsettled one is superseded.
func (m *model) remove(r *modelRow, compacted bool) {
	switch {
	case !r.old:
		m.fail(r, "is deleted, and is not old")
	case !r.accounted():
		m.fail(r, "is deleted, and is not delivered")
	case compacted && m.some(func(other *modelRow) bool { return other.key == r.key && other.passed && !other.accounted() }) != nil:
		m.fail(r, "is deleted, and another row of its key is not settled")
	}
	m.rows = slices.DeleteFunc(m.rows, func(other *modelRow) bool { return other == r })
}

// eachSeed runs a test with many seeds, in fake time.
func eachSeed(t *testing.T, test func(*model)) {
	for seed := range uint64(100) {
		ok := t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(&model{t: t, random: rand.New(rand.NewPCG(seed, 0)), nextXID: 1000}) })
		})
		if !ok {
			return
		}
	}
}
