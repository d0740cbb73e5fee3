package outage

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestAuditExcusesOnlyWhatFollowsARefusal(t *testing.T) {
	world.Parallel(t)
	for _, c := range []struct {
		name       string
		overtaking []int
		seqs       []int
		early      int
		want       map[string]int
	}{
		{"3 was sent behind a refusal, and all come again", []int{3}, []int{0, 3, 1, 2, 3, 4}, 1, nil},
		{"3 and 4 were", []int{3, 4}, []int{0, 3, 4, 1, 2, 3, 4}, 1, nil},
		{"4 was, but 3 was not", []int{4}, []int{0, 3, 4, 1, 2, 3, 4}, 0, map[string]int{"order": 2}}, // 1 after 3, 3 before 1
		{"lost behind a refusal", []int{3}, []int{0, 3, 2, 3, 4}, 1, map[string]int{"lost": 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := world.NewLedger(8)
			for range 5 {
				l.SettleAs(world.Committed, l.Next(7))
			}
			a := l.Audit("p")
			a.Overtaking = map[string]bool{}
			for _, seq := range c.overtaking {
				a.Overtaking[world.Ref{Key: 7, Seq: seq}.ID()] = true
			}
			for _, r := range topicOf(7, c.seqs...) {
				a.See(r)
			}
			a.Finish()
			if got, want := fmt.Sprint(a.Faults), fmt.Sprint(c.want); got != want || a.Early != c.early {
				t.Errorf("faults %v, want %v; %d early, want %d: %q", got, want, a.Early, c.early, a.Report)
			}
		})
	}
}

func TestAuditExcusesOnlyCopiesOfAFrozenInstance(t *testing.T) {
	world.Parallel(t)
	for _, c := range []struct {
		name string
		seqs []int
		want map[string]int
	}{
		{"copies of 2 and 3 behind their successors", []int{0, 1, 2, 3, 4, 2, 3, 5}, nil},
		{"3 by the one, before the other repeats it", []int{0, 1, 2, 1, 3, 2, 3, 4, 5}, nil},
		{"first copies in another order", []int{0, 1, 3, 2, 4, 5}, map[string]int{"order": 1}},
		{"loss", []int{0, 1, 2, 4, 2, 5}, map[string]int{"lost": 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := world.NewLedger(8)
			for range 6 {
				l.SettleAs(world.Committed, l.Next(7))
			}
			a := l.Audit("p")
			a.Interleaved = true
			for _, r := range topicOf(7, c.seqs...) {
				a.See(r)
			}
			a.Finish()
			if got, want := fmt.Sprint(a.Faults), fmt.Sprint(c.want); got != want {
				t.Errorf("faults %v, want %v: %q", got, want, a.Report)
			}
		})
	}
}

// topicOf returns records as the topic of one key would hold them.
func topicOf(key int, seqs ...int) []*kgo.Record {
	var records []*kgo.Record
	for i, seq := range seqs {
		r := world.Ref{Key: key, Seq: seq}
		records = append(records, &kgo.Record{
			Topic: "p." + r.AggregateType(), Offset: int64(i), Key: []byte(r.AggregateID()), Value: []byte(r.Payload()),
			Headers: []kgo.RecordHeader{{Key: "id", Value: []byte(r.ID())}, {Key: "walferry-position", Value: fmt.Appendf(nil, "7/1/0/%X/0", 16+seq)}},
		})
	}
	return records
}

func TestAuditFindsWhatIsPlanted(t *testing.T) {
	world.Parallel(t)
	// Events 0 to 5 of one key: 2 was rolled back, 5 died at its COMMIT.
	outcomes := []world.Outcome{world.Committed, world.Committed, world.RolledBack, world.Committed, world.Committed, world.Unclear}
	cases := []struct {
		name       string
		seqs       []int
		spoil      func([]*kgo.Record)
		duplicates int
		want       map[string]int
	}{
		{"all is well", []int{0, 1, 3, 4}, nil, 0, nil},
		{"the unclear one was committed", []int{0, 1, 3, 4, 5}, nil, 0, nil},
		{"a suffix twice", []int{0, 1, 3, 1, 3, 4}, nil, 2, nil},
		{"a suffix three times", []int{0, 0, 1, 3, 1, 3, 4, 4}, nil, 4, nil},
		{"loss", []int{0, 1, 4}, nil, 0, map[string]int{"lost": 1}},
		{"loss at the end", []int{0, 1, 3}, nil, 0, map[string]int{"lost": 1}},
		{"nothing", nil, nil, 0, map[string]int{"lost": 4}},
		{"rolled back and delivered", []int{0, 1, 2, 3, 4}, nil, 0, map[string]int{"phantom": 1}},
		{"never written", []int{0, 1, 3, 4, 9}, nil, 0, map[string]int{"phantom": 1}},
		{"a swap", []int{0, 3, 1, 4}, nil, 0, map[string]int{"order": 3}}, // 3 before 1, 1 after 3, 4 without 3
		{"a repetition with a hole", []int{0, 1, 3, 0, 3, 4}, nil, 2, map[string]int{"order": 1}},
		{"an altered byte", []int{0, 1, 3, 4}, func(r []*kgo.Record) { r[2].Value[3] ^= 1 }, 0, map[string]int{"altered": 1}},
		{"an altered byte of a copy", []int{0, 1, 0, 1, 3, 4}, func(r []*kgo.Record) { r[3].Value[3] ^= 1 }, 2, map[string]int{"altered": 1}},
		{"another key", []int{0, 1, 3, 4}, func(r []*kgo.Record) { r[2].Key = []byte("key-8") }, 0, map[string]int{"altered": 1}},
		{"another topic", []int{0, 1, 3, 4}, func(r []*kgo.Record) { r[3].Topic = "p.other" }, 0, map[string]int{"altered": 1, "order": 1}},
		{"another partition", []int{0, 1, 3, 4}, func(r []*kgo.Record) { r[3].Partition = 1 }, 0, map[string]int{"order": 1}},
		{"an id of somebody else", []int{0, 1, 3, 4}, func(r []*kgo.Record) { r[0].Headers[0].Value = []byte("other") }, 0, map[string]int{"lost": 1, "phantom": 1}},
		{"a copy with another position", []int{0, 1, 1, 3, 4}, func(r []*kgo.Record) { r[2].Headers[1].Value = []byte("7/1/0/FF/0") }, 1, map[string]int{"altered": 1}},
		{"positions going back", []int{0, 1, 3, 4}, func(r []*kgo.Record) { r[3].Headers[1].Value = []byte("7/1/0/1/0") }, 0, map[string]int{"order": 1}},
		{"no position", []int{0, 1, 3, 4}, func(r []*kgo.Record) { r[3].Headers = r[3].Headers[:1] }, 0, map[string]int{"order": 1}},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := world.NewLedger(8)
			for _, o := range outcomes {
				l.SettleAs(o, l.Next(7))
			}
			records := topicOf(7, c.seqs...)
			if c.spoil != nil {
				c.spoil(records)
			}
			a := l.Audit("p")
			for _, r := range records {
				a.See(r)
			}
			a.Finish()
			if got, want := fmt.Sprint(a.Faults), fmt.Sprint(c.want); got != want {
				t.Errorf("faults %v, want %v: %q", got, want, a.Report)
			}
			if a.Duplicates() != c.duplicates {
				t.Errorf("%d duplicates, want %d", a.Duplicates(), c.duplicates)
			}
		})
	}
}

func TestAuditKnowsWhatAPromotionHasLost(t *testing.T) {
	world.Parallel(t)
	// 0 is old, 1 to 3 were lost by the promotion, 4 and 5 are of the new primary, whose WAL begins where 1 lay.
	at := map[int]string{0: "1/0/10", 1: "1/0/11", 2: "1/0/12", 3: "1/0/13", 4: "2/0/11", 5: "2/0/12"}
	for _, c := range []struct {
		name     string
		seqs     []int
		table    []int
		phantoms int
		want     map[string]int
	}{
		{"two of them were published", []int{0, 1, 2, 4, 5}, []int{0, 4, 5}, 2, nil},
		{"none was", []int{0, 4, 5}, []int{0, 4, 5}, 0, nil},
		{"one that is not in the range", []int{0, 1, 2, 3, 4, 5}, []int{0, 4, 5}, 2, map[string]int{"phantom": 1}},
		{"one of the new primary is missing", []int{0, 1, 2, 5}, []int{0, 4, 5}, 2, map[string]int{"lost": 1}},
		{"one of the lost comes behind the new", []int{0, 1, 4, 2, 5}, []int{0, 4, 5}, 2, map[string]int{"order": 3}},
		{"one is in the table after all", []int{0, 1, 4, 5}, []int{0, 1, 4, 5}, 1, map[string]int{"ledger": 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := world.NewLedger(8)
			var ends []int
			for seq := range 6 {
				switch seq {
				case 1:
					ends = l.Ends()
				case 4:
					l.Undo(ends)
				}
				l.SettleAs(world.Committed, l.Next(7))
			}
			a := l.Audit("p")
			a.Lost = world.LostWAL{Timeline: 1, From: 0x11, To: 0x12}
			table := map[string]bool{}
			for _, seq := range c.table {
				table[world.Ref{Key: 7, Seq: seq}.ID()] = true
			}
			if l.Resolve(table) != nil {
				a.Fault("ledger", "")
			}
			records := topicOf(7, c.seqs...)
			for i, seq := range c.seqs {
				records[i].Headers[1].Value = []byte("7/" + at[seq] + "/0")
				a.See(records[i])
			}
			a.Finish()
			if got, want := fmt.Sprint(a.Faults), fmt.Sprint(c.want); got != want || a.Phantoms != c.phantoms {
				t.Errorf("faults %v, want %v; %d phantoms, want %d: %q", got, want, a.Phantoms, c.phantoms, a.Report)
			}
		})
	}
}

func TestLedgerResolvesTheUnclearFromTheTable(t *testing.T) {
	world.Parallel(t)
	l := world.NewLedger(1)
	for _, o := range []world.Outcome{world.Committed, world.Unclear, world.Unclear, world.RolledBack, world.Committed, world.Unclear} { // 5 is a message
		l.SettleAs(o, l.Next(0))
	}
	table := map[string]bool{world.Ref{Key: 0, Seq: 0}.ID(): true, world.Ref{Key: 0, Seq: 2}.ID(): true, world.Ref{Key: 0, Seq: 4}.ID(): true}
	if err := l.Resolve(table); err != nil {
		t.Fatal(err)
	}
	for seq, want := range []world.Outcome{world.Committed, world.RolledBack, world.Committed, world.RolledBack, world.Committed, world.Unclear} {
		if got := l.Of(world.Ref{Key: 0, Seq: seq}); got != want {
			t.Errorf("event %d has outcome %d, want %d", seq, got, want)
		}
	}
	delete(table, world.Ref{Key: 0, Seq: 4}.ID())
	if err := l.Resolve(table); err == nil {
		t.Error("a committed row is not in the table, and resolve is content")
	}
}
