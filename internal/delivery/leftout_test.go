package delivery

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// streamedEvidence is desk.evidence for the WAL, the only source that leaves out rows.
func (d *desk) streamedEvidence() *Evidence {
	s := Load(d.DB, d.values())
	s.SystemID = "7"
	b, err := Open(d.t.Context(), d.DB, s)
	d.must(err)
	d.t.Cleanup(b.Close)
	return b
}

// A row that is not left out must not look so: it could be deleted unsent. By transactions, that is promised from the snapshot's xmin on.
func TestLeftOutRowsAreRecognized(t *testing.T) {
	const rows, xmin = 1500, 300
	for seed := range uint64(2) {
		random, d := rand.New(rand.NewPCG(seed, 0)), newDesk(t, "topic: t")
		l, left := NewLeftOutRows("7", "300:1500:", []int64{rows, MaxNamed + 1}[seed%2]), map[int]bool{}
		row := func(n int) *table.Row { return rowOf(d.DB, strconv.Itoa(n), "{}", uint32(n)) }
		for _, n := range random.Perm(rows)[:rows/2] {
			left[n] = true
			l.Add(row(n))
		}
		d.put(l.Values(d.DB))
		b := d.streamedEvidence()
		for n := range rows + 10 {
			r := row(n)
			if l.ByContent() { // as after a move
				r.XID, r.TableOID = 9000, 2
			}
			got, err := b.Row(r)
			d.must(err)
			if left[n] && got != LeftOut || !left[n] && got == LeftOut && (l.ByContent() || n >= xmin) {
				t.Fatalf("seed %d: row %d is %v, and was left out: %t", seed, n, got, left[n])
			}
		}
	}
}

func TestLeftOutRowsNeedAPersonsWord(t *testing.T) {
	d := newDesk(t, "topic: t")
	l, row := NewLeftOutRows("7", "500:500:", 1), rowOf(d.DB, "1", "{}", 200)
	l.Add(row)
	d.put(l.Values(d.DB))
	if d.streamedEvidence().LeftOutRows.CheckSettled() == nil {
		t.Error("the rows may be deleted at once")
	}
	d.must(Load(d.DB, d.values()).SettleLeftOutRows(t.Context(), d.DB))
	if l := d.streamedEvidence().LeftOutRows; l.CheckSettled() != nil || !l.has(headerOf(row), "7") {
		t.Errorf("after a settlement: got %v, and the row is listed: %t", l.CheckSettled(), l.has(headerOf(row), "7"))
	}
}

func TestUnreadableLeftOutRowsAreNotTakenForNone(t *testing.T) {
	for _, value := range []string{`{`, `{"version":2}`, `{"version":1,"tables":[null]}`} {
		d := newDesk(t, "topic: t")
		d.put(state.Values{state.LeftOutKey.Of(d.DB.CheckpointKey()): []byte(value)})
		if _, err := Open(t.Context(), d.DB, Load(d.DB, d.values())); err == nil {
			t.Errorf("the evidence opens with %s", value)
		}
	}
}
