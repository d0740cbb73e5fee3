package delivery

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/walferry/walferry/internal/table"
)

// With many owed transactions, a Settlement stores fewer and wider ranges.
func TestASettlementNeverCoversWhatItOwes(t *testing.T) {
	const checked = 3000
	for seed := range uint64(40) {
		random, d := rand.New(rand.NewPCG(seed, 0)), newDesk(t, "topic: t")
		s, owed := NewSettlement(d.DB, fmt.Sprintf("%d:%d:", checked, checked+50), 0), map[uint64]bool{}
		for range random.IntN(600) {
			xid := random.Uint64N(checked + 50)
			owed[xid] = true
			s.Owe("public.outbox", xid)
		}
		d.must(s.Save(t.Context(), d.DB, d.streak()))
		b, exact := d.evidence(), len(owed) <= 256
		for xid := range uint64(checked + 100) {
			got := b.ByClass("public.outbox", table.ClassSkipped, xid) // only a settlement accounts for such a row
			if want := xid < checked && !owed[xid]; got == Delivered && !want || exact && got != Delivered && want {
				t.Fatalf("seed %d: transaction %d is %v, and is owed: %t", seed, xid, got, owed[xid])
			}
		}
	}
}

func TestASettlementNeedsAStoredStreak(t *testing.T) {
	d := newDesk(t, "topic: t")
	before := len(d.values())
	if err := NewSettlement(d.DB, "500:500:", 0).Save(t.Context(), d.DB, Load(d.DB, d.values())); err == nil || len(d.values()) != before {
		t.Errorf("got %v and the values %q, want an error and no new value", err, d.values())
	}
}

func TestRowsOwedUnderAnotherNameStayUnknown(t *testing.T) {
	for want, owed := range map[State]ranges{Delivered: nil, Unknown: {200, 201}} {
		d := newDesk(t, "topic: t")
		s := &Settlement{Version: version, Checked: 500, Owed: map[string]ranges{"public.before": owed}}
		d.must(s.Save(t.Context(), d.DB, d.streak()))
		if got := d.evidence().ByClass("public.outbox", table.ClassDelivered, 200); got != want {
			t.Errorf("with %v owed: got %v, want %v", owed, got, want)
		}
	}
}

func TestASettlementHoldsOnlyForItsTable(t *testing.T) {
	for _, c := range []struct {
		oids  string // an earlier release stores none
		table tableStreak
		want  bool
	}{
		{`{"a.outbox":1}`, tableStreak{OID: 1, Replaces: true}, true},
		{`{"a.outbox":1}`, tableStreak{OID: 2}, false},
		{`null`, tableStreak{OID: 1}, true},
		{`null`, tableStreak{OID: 2, Replaces: true}, false},
	} {
		r := streakRecord{ID: "s", Tables: map[string]*tableStreak{"a.outbox": &c.table}}
		stored := `{"version":1,"streak":"s","checked":500,"owed":{"a.outbox":null},"oids":` + c.oids + `}`
		r.applyStoredSettlement([]byte(stored), (*Settlement).leaveOutReplaced)
		if got := c.table.XIDs.has(200); got != c.want {
			t.Errorf("table %d with the OIDs %s: got settled %t, want %t", c.table.OID, c.oids, got, c.want)
		}
	}
}
