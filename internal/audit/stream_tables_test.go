package audit

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// Tables 1, 2 and 3 have had one name. A digit is a row of that table, c and a digit is a check of the catalog that
// finds it, and w writes a checkpoint.
func TestTotalsCountOnlyTheirOwnTable(t *testing.T) {
	for _, steps := range []string{
		"c1 1 w 2 3 w c3 3", // the stream is ahead
		"c1 1 2 3 c3 3",     // and its rows are in flight
		"c1 c3 1 2 3 3",     // the catalog is ahead
		"c1 1 2 3 c2 3 c3",  // a check is outdated when it ends
	} {
		source := outbox()
		source.ByOID = true
		s := &slot{values: state.Values{}, stream: NewStream([]*Table{source}, "k")}
		seen := map[uint32]bool{}
		for step := range strings.FieldsSeq(steps + " c3 c3 w") {
			if step == "w" {
				s.write(s.sent, allKeys)
				continue
			}
			oid := uint32(step[len(step)-1] - '0')
			if !seen[oid] {
				seen[oid] = true
				s.stream.BeginNew(oid, "public.outbox")
			}
			if step[0] == 'c' {
				s.stream.Follow(&replication.Publication{Names: map[uint32]string{oid: "public.outbox"}}, nil)
				s.stream.EndDropped()
				continue
			}
			s.sent++
			ev := eventOf(source, someID, "k", nil)
			ev.Layout.OID = oid
			ev.Position.CommitLSN = s.sent
			_ = s.stream.Send(ev, func() error { return nil })
		}
		if got := s.counted(t); got != 2 {
			t.Errorf("%s: %d rows are counted, want 2", steps, got)
		}
		if counts, _ := StoredCounts(s.values, "k"); len(counts.Totals) != 1 || !counts.BeganNew(3, "public.outbox") {
			t.Errorf("%s: got %d totals, want only the new ones of table 3", steps, len(counts.Totals))
		}
	}
}
