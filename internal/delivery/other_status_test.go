package delivery

import (
	"testing"

	"github.com/walferry/walferry/internal/table"
)

func TestRowsOfAnotherStatusAreKnownAfterASwitch(t *testing.T) {
	for _, listed := range []int64{2, MaxNamed + 1} {
		d := newDesk(t, "topic: t")
		cancelled := rowOf(d.DB, "1", "{}", 200)
		cancelled.Class = table.ClassOther
		marked := rowOf(d.DB, "2", "{}", 200)
		marked.Class = table.ClassEarlier

		l := NewLeftOutRows("7", "500:500:", listed)
		l.Polled = true
		l.Add(cancelled)
		l.Add(marked)
		d.put(l.Values(d.DB))
		d.must(Load(d.DB, d.values()).SettleLeftOutRows(t.Context(), d.DB))

		evidence := d.streamedEvidence()
		for name, c := range map[string]struct {
			row  *table.Row
			want bool
		}{
			"the cancelled row":           {rowOf(d.DB, "1", "{}", 200), true},
			"the row of an earlier relay": {rowOf(d.DB, "2", "{}", 200), false},
			"a later event with its id":   {rowOf(d.DB, "1", `{"n": 2}`, 600), false},
		} {
			if got := evidence.HasOtherStatus(c.row); got != c.want {
				t.Errorf("of %d rows, %s has another status: %t, want %t", listed, name, got, c.want)
			}
		}
	}
}
