package delivery

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"testing"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// storedStreak is version 1 of the format. The table is streamed from transaction 100 on, and its checkpoint has passed 500.
const storedStreak = `{"version":1,"id":"A","system_id":"7","timeline":1,"letters":"topic walferry.dead-letters","reached":300,
	"tables":{"public.outbox":{"oid":1,"xids":[100]}}}`

const storedSettlement = `{"version":1,"streak":"A","checked":450,"owed":{"public.outbox":[200,201]}}`

func stored() state.Values {
	return state.Values{
		"shop/s":                     []byte(`{"version":1,"system_id":"7","timeline":1,"pos":"0/5000","snapshot":"500:500:","streak":"A"}`),
		"shop/s/t/2026-01-01T00:00Z": []byte(`{"system_id":"7","timeline":1,"pos":"0/2000","snapshot":"250:250:"}`),
		"shop/s/streak/1":            []byte(storedStreak),
	}
}

func evidenceOf(s *Streak, d doubts) *Evidence {
	b := &Evidence{streak: s, letters: spill.NewTable(len(Digest{})+5, len(Digest{})), shapes: map[string][][]byte{}, doubts: map[string]*doubts{}}
	if d.parts == nil {
		d.parts = map[uint32]part{1: {}}
	}
	for name := range s.Tables {
		b.doubts[name] = &d
	}
	return b
}

// states returns the first letters of the states of the transactions 50, 200, 400 and 600.
func states(b *Evidence) (letters string) {
	for _, xid := range []uint64{50, 200, 400, 600} {
		letters += b.byXID("public.outbox", 1, xid).String()[:1]
	}
	return letters
}

func TestWhatAStreakProves(t *testing.T) {
	replace := func(key, from, to string) func(state.Values) {
		return func(v state.Values) { v[key] = bytes.Replace(v[key], []byte(from), []byte(to), 1) }
	}
	only := func(p part) doubts { return doubts{parts: map[uint32]part{1: p}} }
	whole := replace("shop/s/streak/1", "[100]", "[0]")
	settle := func(v state.Values) { v["shop/s/settled/1"] = []byte(storedSettlement) }
	for name, c := range map[string]struct {
		stored  func(state.Values)
		history string // of timeline 2
		end     event.LSN
		then    func(*Streak)
		doubts  doubts
		want    string
	}{
		"unbroken":                          {want: "uddw"},
		"an earlier version has gone on":    {stored: replace("shop/s", `,"streak":"A"`, ""), want: "uduu"},
		"another dead-letter topic":         {stored: replace("shop/s/streak/1", "dead-letters", "old"), want: "uuuu"},
		"unreadable":                        {stored: replace("shop/s/streak/1", "[100]", "[100,7]"), want: "uuuu"},
		"a gap":                             {then: (*Streak).Break, want: "uddu"},
		"a skipped transaction":             {then: func(s *Streak) { s.Skipped(550) }, want: "uddu"},
		"a recovered gap":                   {then: func(s *Streak) { s.Break(); s.Recovered(500, "700:700:", true, 0) }, want: "uddd"},
		"brokers have lost records":         {then: func(s *Streak) { s.Forget(250) }, want: "uduu"},
		"restored":                          {end: 0x3000, want: "uuuu"},
		"a promotion that loses WAL":        {history: "1\t0/3000\tx", want: "udww"},
		"and the slot":                      {history: "1\t0/3000\tx", then: (*Streak).Break, want: "uduu"},
		"a promotion that loses nothing":    {history: "1\t0/6000\tx", want: "uddw"},
		"settled":                           {stored: settle, want: "dudw"},
		"settled before a break":            {stored: func(v state.Values) { settle(v); replace("shop/s/settled/1", `"A"`, `"B"`)(v) }, want: "uddw"},
		"an unsent row may be updated":      {doubts: only(part{Updated: true}), want: "uuuu"},
		"updates where none was left out":   {stored: whole, doubts: only(part{Updated: true}), want: "dddw"},
		"a rewritten table":                 {doubts: only(part{Rewritten: change{400, 410}}), want: "uuuw"},
		"a rewrite where none was left out": {stored: whole, doubts: only(part{Rewritten: change{400, 410}}), want: "dddw"},
		"a rewrite before a settlement":     {stored: settle, doubts: only(part{Rewritten: change{400, 700}}), want: "dudw"},
		"attached before a settlement":      {stored: settle, doubts: only(part{Added: change{400, 700}}), want: "dudw"},
		"attached after a settlement":       {stored: settle, doubts: only(part{Added: change{460, 470}}), want: "uuuw"},
		"attached rows are updated":         {stored: whole, doubts: only(part{Added: change{100, 110}, Updated: true}), want: "uuuu"},
		"attached rows are rewritten":       {stored: whole, doubts: only(part{Added: change{100, 110}, Rewritten: change{400, 410}}), want: "uuuw"},
		"the walsender ignores a partition": {stored: settle, doubts: only(part{Added: change{400, forever}}), want: "uuuu"},
		"a partition attached with rows":    {doubts: only(part{Added: change{300, 310}}), want: "uudw"},
	} {
		values, server := stored(), checkpoint.ServerState{SystemID: "7", WALEnd: cmp.Or(c.end, 0x9000)}
		if c.stored != nil {
			c.stored(values)
		}
		var err error
		if server.Timelines, err = replication.ParseTimelines(1+uint32(min(len(c.history), 1)), c.history); err != nil {
			t.Fatal(err)
		}
		s := Resume(options(t, "topic: t"), values, server)
		if c.then != nil {
			c.then(s)
		}
		if got := states(evidenceOf(s, c.doubts)); got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

// What is written with a checkpoint proves the same when it is read, and what could not be read is kept.
func FuzzStreak(f *testing.F) {
	f.Add([]byte(storedStreak), []byte(storedSettlement))
	f.Add([]byte(`{"version":1,"id":"A","tables":{"public.outbox":null}}`), []byte(`{`))
	f.Add([]byte(storedStreak), []byte(`{"version":1,"streak":"A","checked":9,"owed":{"public.outbox":[7,3,5]}}`))
	db := options(f, "topic: t")
	f.Fuzz(func(t *testing.T, streak, settled []byte) {
		values := stored()
		values["shop/s/streak/1"], values["shop/s/settled/1"] = streak, settled
		s := Load(db, values)
		s.SystemID, s.Timeline = "7", 1
		want := states(evidenceOf(s, doubts{}))
		c, _ := checkpoint.Parse(values["shop/s"])
		maps.Copy(values, s.Beside(c))
		values["shop/s"], _ = json.Marshal(c)
		if got := states(evidenceOf(Load(db, values), doubts{})); got != want {
			t.Errorf("%s, and %s after it was written", want, got)
		}
		if len(streak) > 0 && !json.Valid(streak) && !bytes.Equal(values[state.AsideKey(streak).Of("shop/s")], streak) {
			t.Error("the unreadable value is gone")
		}
	})
}
