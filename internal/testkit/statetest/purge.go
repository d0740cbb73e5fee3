package statetest

import (
	"bytes"
	"cmp"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/state"
)

// close closes the open letters that have an outcome under their index.
func (d Database) close(t *testing.T, outcomes map[uint64]state.Outcome) {
	t.Helper()
	r := d.retry(t)
	defer r.Close(t.Context())
	for _, l := range d.scan(t) {
		if how := outcomes[l.Position.Index]; how != state.Open {
			must(t, r.Resolve(t.Context(), &l, how))
		}
	}
	must(t, r.Commit(t.Context()))
}

func stub(l *state.Letter) []byte { return l.Stub([]byte(l.ID)) }

// purge purges, and checks that each letter is as it was, or closed and with its stub. It returns the indexes of those with a stub.
func (d Database) purge(t *testing.T) (n state.Purged, purged []uint64) {
	t.Helper()
	sorted := func() []state.Letter {
		return slices.SortedFunc(slices.Values(d.scan(t)), func(a, b state.Letter) int { return cmp.Compare(a.Position.Index, b.Position.Index) })
	}
	before := sorted()
	n, err := d.Letters.Purge(t.Context(), stub)
	must(t, err)
	after := sorted()
	if len(after) != len(before) {
		t.Fatalf("%d letters after a purge, want %d", len(after), len(before))
	}
	for i, want := range before {
		got := after[i]
		if got.IsPurged() && want.Outcome != state.Open {
			purged, want.WAL = append(purged, got.Position.Index), stub(&want)
		}
		if want.Time.Sub(got.Time).Abs() < time.Millisecond {
			want.Time = got.Time
		}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("a purge has changed letter %d: outcome %q, %d bytes, added at %s", want.Position.Index, got.Outcome, len(got.WAL), got.Time)
		}
	}
	if expired, err := state.Expired(t.Context(), d.Letters); expired != 0 || err != nil {
		t.Errorf("after a purge, Expired returns %d and %v", expired, err)
	}
	return n, purged
}

func purgesLetters(t *testing.T, p Place) {
	if n, _ := p.purge(t); n != (state.Purged{}) {
		t.Errorf("without letters, a purge returns %+v", n)
	}
	large, row := letter(0), letter(1)
	large.WAL, row.WAL = bytes.Repeat([]byte("secret"), 1<<19), []byte("I\x00\x00\x40\x00Nsecret")
	p.add(t, large, row)
	p.Neighbor.add(t, letter(1))
	p.add(t, letter(2), letter(3), letter(4))
	p.close(t, map[uint64]state.Outcome{0: state.Published, 1: state.Discarded, 2: state.Superseded, 4: state.Published})
	before := p.scan(t)
	may, err := state.MayPurge(t.Context(), p.Letters)
	if !may || err != nil {
		t.Errorf("MayPurge returns %t and %v", may, err)
	}
	n, err := p.Letters.Purge(t.Context(), func(*state.Letter) []byte { return nil })
	if n != (state.Purged{}) || err != nil || !reflect.DeepEqual(p.scan(t), before) {
		t.Errorf("a purge that selects no letter returns %+v and %v, or has changed one", n, err)
	}
	n, purged := p.purge(t)
	if n.Letters+n.Held != 4 || n.Letters != len(purged) || n.Letters < 2 {
		t.Errorf("the purge returns %+v, and has purged %v", n, purged)
	}
	if _, purged := p.Neighbor.purge(t); len(purged) > 0 {
		t.Error("the neighbor's open letter is purged")
	}

	p.Neighbor.close(t, map[uint64]state.Outcome{1: state.Discarded})
	p.close(t, map[uint64]state.Outcome{3: state.Discarded})
	p.Neighbor.purge(t)
	if n, purged := p.purge(t); n.Held != 0 || len(purged) != 5 {
		t.Errorf("with no open letter, the purge returns %+v, and has purged %v", n, purged)
	}
	if n, purged := p.Neighbor.purge(t); n != (state.Purged{}) || len(purged) != 1 {
		t.Errorf("another purge returns %+v, and has purged %v", n, purged)
	}

	p.add(t, row) // as after a crash
	if letters := p.scan(t); len(letters) != 5 || slices.ContainsFunc(letters, func(l state.Letter) bool { return l.Outcome == state.Open }) {
		t.Errorf("a purged letter is open again, or counts twice: %d letters", len(letters))
	}
}

// The upkeep of several databases may purge at the same moment. That must not look like an expiry, or no row would be pruned any more.
func purgesTogether(t *testing.T, p Place) {
	const letters = 20
	databases := []Database{p.Database, p.Neighbor}
	for _, d := range databases {
		outcomes := map[uint64]state.Outcome{}
		for i := range letters {
			d.add(t, letter(i))
			outcomes[uint64(i)] = state.Discarded
		}
		d.close(t, outcomes)
	}
	var purges sync.WaitGroup
	for _, d := range databases {
		purges.Go(func() {
			if _, err := d.Letters.Purge(t.Context(), stub); err != nil {
				t.Error(err)
			}
		})
	}
	purges.Wait()
	for _, d := range databases {
		if _, purged := d.purge(t); len(purged) != letters {
			t.Errorf("%d letters are purged, want %d", len(purged), letters)
		}
	}
}
