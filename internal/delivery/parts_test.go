package delivery

import (
	"maps"
	"testing"

	"github.com/walferry/walferry/internal/checkpoint"
)

// An earlier version has stored no parts, or has not kept them up to date. The snapshots of its checkpoints still limit the doubt.
func TestPartsThatWereNotWatched(t *testing.T) {
	db, values := options(t, "topic: t"), stored()
	s := Load(db, values)
	now := []catalogRow{
		{OID: 1, Original: true, Listed: true},
		{OID: 2, Parent: 1, Link: 120, Linked: 120, File: 20, Native: true, Original: true},
		{OID: 3, Parent: 1, Link: 200, Linked: 200, File: 30, Original: true},
		{OID: 4, Parent: 1, Link: 300, Linked: 300, File: 40, Original: true},
		{OID: 5, Parent: 1, Link: 120, Linked: 120, File: 50, Native: true, Altered: 210},
	}
	for i := range now {
		now[i].Table, now[i].Next, now[i].Version = "public.outbox", 900, 180000
	}
	s.replaceParts(now, compareParts(s.parts, now))
	want := map[uint32]part{
		1: {},
		2: {File: 20, Link: 120},
		3: {File: 30, Link: 200, Added: change{200, 250}},
		4: {File: 40, Link: 300, Added: change{300, 900}},
		5: {File: 50, Link: 120, Added: change{210, 250}, Rewritten: change{210, 250}},
	}
	maps.Copy(values, s.Beside(&checkpoint.Checkpoint{}))
	got := Load(db, values).parts
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if again := compareParts(got, now); len(again) > 0 {
		t.Errorf("the same catalog differs again: %v", again)
	}
}

func TestABackfillCoversAPartitionOfPostgres14(t *testing.T) {
	s := Load(options(t, "topic: t"), stored())
	now := []catalogRow{{Table: "public.outbox", OID: 2, Parent: 1, Link: 200, Linked: 200, Original: true, Next: 900, Version: 140000}}
	s.replaceParts(now, compareParts(s.parts, now))
	if got := s.StaleUntil(); got != 201 {
		t.Errorf("a new walsender is needed after transaction %d, want 201", got)
	}
	s.Recovered(0, "800:800:", true, 0)
	if p := s.parts[2]; s.StaleUntil() != 0 || p.mayBeUnsent(s.Tables["public.outbox"], 150) {
		t.Errorf("after a backfill, the part is %+v", p)
	}
}

func TestARecoveryEndsOnlyTheDoubtsThatItHasSeen(t *testing.T) {
	const waiting = 600
	for name, c := range map[string]struct {
		added   change
		since   uint64
		remains bool
	}{
		"attached after a waiting row": {added: change{700, 750}},
		"attached after the snapshot":  {added: change{800, 850}, remains: true},
		"the walsender may skip it":    {added: change{700, forever}, remains: true},
		"only recent rows were read":   {added: change{700, 750}, since: 500, remains: true},
	} {
		s := Load(options(t, "topic: t"), stored())
		s.parts = map[uint32]part{2: {Added: c.added}}
		s.Recovered(c.since, "800:800:", false, waiting)
		table := s.Tables["public.outbox"]
		if got := s.parts[2].Added.unchecked(table); got != c.remains || table.Checked > waiting {
			t.Errorf("%s: the doubt remains: %t, and Checked is %d", name, got, table.Checked)
		}
		s.Forget(waiting - 1)
		if !s.parts[2].Added.unchecked(table) {
			t.Errorf("%s: the doubt does not return after a loss", name)
		}
	}
}
