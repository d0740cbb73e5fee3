package delivery

import (
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/memstate"
)

// Rows share few ids and payloads, and the letters of some are purged.
func TestNoRowOfAnOpenLetterIsResolved(t *testing.T) {
	outcomes := []state.Outcome{state.Open, state.Published, state.Discarded, state.Superseded}
	d := newDesk(t, "topic: t")
	streak, opener := Load(options(t, "topic: t"), stored()), NewOpener(d.DB)
	for seed := range uint64(100) {
		random, b, letters := rand.New(rand.NewPCG(seed, 0)), evidenceOf(streak, doubts{}), &memstate.Letters{}
		open := map[string]bool{} // by id
		for n := range uint64(6) {
			l := letter(strconv.Itoa(random.IntN(6)), strconv.Itoa(random.IntN(2)), 200+random.Uint32N(2), state.Open)
			l.Position = event.Position{SystemID: "7", Timeline: 1, CommitLSN: 0x1000, Index: n}
			how := outcomes[random.IntN(len(outcomes))]
			letters.Put(l)
			letters.Resolve(l, how)
			open[l.ID] = open[l.ID] || how == state.Open
			if random.IntN(3) == 0 {
				_, err := letters.Purge(t.Context(), opener.Stub)
				d.must(err)
			}
		}
		d.must(letters.Scan(t.Context(), func(l *state.Letter) error { return b.indexLetter(opener, l) }))
		for n := range 6 {
			id := strconv.Itoa(n)
			byID, err := b.StateByID("public.outbox", 1, 200, []byte(id))
			d.must(err)
			if byID.Resolved() == open[id] {
				t.Fatalf("seed %d: by its id, row %s is %v, and has an open letter: %t", seed, id, byID, open[id])
			}
			got, err := b.Row(rowOf(d.DB, id, "0", 200))
			d.must(err)
			if byID.Resolved() && !got.Resolved() {
				t.Fatalf("seed %d: row %s is %v, but %v by its id", seed, id, got, byID)
			}
		}
		b.Close()
	}
}

// After a crash, Postgres may send events again that came before a letter. They must not be queued after later ones.
func TestWhichEventsAnOpenLetterParks(t *testing.T) {
	at := func(commit event.LSN) event.Position {
		return event.Position{SystemID: "7", Timeline: 1, CommitLSN: commit}
	}
	for name, c := range map[string]struct {
		outcome        state.Outcome
		passed         bool
		earlier, later bool
	}{
		"the bridge may see it again": {state.Open, false, false, true},
		"the bridge has passed it":    {state.Open, true, true, true},
		"it is closed":                {state.Discarded, true, false, false},
	} {
		d, l := newDesk(t, "topic: t, park_keys: true"), letter("1", "big", 200, state.Open)
		l.Position = at(0x2000)
		d.letters.Put(l)
		d.letters.Resolve(l, c.outcome)
		counts, err := Count(t.Context(), d.DB, func(*state.Letter) bool { return c.passed })
		d.must(err)
		parks := func(key string, commit event.LSN) bool {
			ev := &decode.Event{Position: at(commit), AggregateType: []byte("a"), AggregateID: []byte(key)}
			return counts.Keys.Has(KeyOf(route.New(d.DB.RouteConfig()), ev), SinceEvent(ev))
		}
		if parks("k", 0x1000) != c.earlier || parks("k", 0x3000) != c.later || parks("other", 0x3000) || (counts.Open == 1) != c.later {
			t.Errorf("%s: %d are open; an earlier event is parked: %t, a later one: %t", name, counts.Open, parks("k", 0x1000), parks("k", 0x3000))
		}
	}
}
