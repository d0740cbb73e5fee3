package poll

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

// Partitions come and go between windows. A snapshot must count only for those that were read with it.
func TestEachPartitionKeepsTheLastSnapshotThatHasReadIt(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		p, want := Place{Parts: Parts{}}, map[uint32]string{}
		for window := 1; window <= 8; window++ {
			p.Next, p.NextParts, p.After = fmt.Sprintf("%d:%[1]d:", window), Parts{}, 7
			for oid := range uint32(4) {
				if random.IntN(3) > 0 {
					p.NextParts[oid], want[oid] = 5, p.Next
				}
			}
			p.closeWindow()
			if p.Next != "" || p.After != 0 {
				t.Fatalf("seed %d: the window is still open: %+v", seed, p)
			}
			for oid := range uint32(4) {
				got, detached := p.Detached[oid]
				if !detached && p.Parts.has(oid) {
					got = p.Done
				}
				if covered := p.covers(Parts{oid: 5}); got != want[oid] || covered != (got == p.Done) {
					t.Fatalf("seed %d: partition %d has the snapshot %q (covered: %t), want %q: %+v", seed, oid, got, covered, want[oid], p)
				}
			}
		}
	}
}

func TestADisabledTriggerLeavesOneDoubt(t *testing.T) {
	r := newRig(t, "")
	before, command, poller := r.record(), r.record(), &Lease{Record: r.record(), db: r.Database}
	if reasons := r.doubtParts(&before); len(reasons) > 0 || before.Doubt != "" {
		t.Fatalf("got the doubt %q for %q, want none", before.Doubt, reasons)
	}
	r.Tables[0].Parts = Parts{100: 6}
	r.doubtParts(&command)
	if err := poller.Claim(t.Context(), r.conn); err != nil {
		t.Fatal(err)
	}
	if command.Doubt == "" || r.count("doubt = '"+command.Doubt+"'") != 1 {
		t.Errorf("a command finds the doubt %q, and the poller stores %q", command.Doubt, poller.Doubt)
	}
	if reasons := r.doubtParts(&poller.Record); len(reasons) > 0 {
		t.Errorf("after it is stored: got %q again", reasons)
	}
}
