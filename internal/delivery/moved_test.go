package delivery

import (
	"bytes"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
)

func TestTheDoubtsOutlastAMove(t *testing.T) {
	const streakKey = "shop/s/streak/1"
	replace := func(from, to string) func(*desk, state.Values) {
		return func(_ *desk, v state.Values) { v[streakKey] = bytes.Replace(v[streakKey], []byte(from), []byte(to), 1) }
	}
	put := func(key, value string) func(*desk, state.Values) {
		return func(_ *desk, v state.Values) { v[key] = []byte(value) }
	}

	for name, c := range map[string]struct {
		change   func(*desk, state.Values)
		lost     string
		attached bool
	}{
		"none":               {change: func(*desk, state.Values) {}},
		"settled":            {change: put("shop/s/settled/1", `{"version":1,"streak":"A","checked":450,"owed":{"public.outbox":null}}`)},
		"owed in the streak": {change: replace(`"xids":[100]`, `"xids":[0,200,201],"checked":450`), lost: "could not account"},
		"owed after an open transaction": {
			change: put("shop/s/settled/1", `{"version":1,"streak":"A","checked":450,"owed":{"public.outbox":[460,461]}}`), lost: "could not account",
		},
		"owed to a lost topic":      {change: replace(`"xids":[100]`, `"xids":[100],"owes_lost":true`), lost: "could not account"},
		"a lost topic":              {change: func(d *desk, _ state.Values) { d.topics.IDs[orders.Name] = broker.Deleted }, lost: "was deleted"},
		"lost letters":              {change: replace(`"reached"`, `"expired":1,"reached"`), lost: "dead letters were deleted"},
		"letters in another place":  {change: replace(`"letters":"`, `"letters":"other `), lost: "another place"},
		"another destination":       {change: put("shop/s/destination/1", `{"version":1,"system_id":"7","kind":"file"}`), lost: "another destination"},
		"a streak of another place": {change: replace(`"system_id":"7"`, `"system_id":"8"`), lost: "no record"},
		"no streak of the table":    {change: replace("public.outbox", "public.other"), lost: "no record"},
		"an attached partition": {
			change: put("shop/s/parts/1", `{"version":1,"system_id":"7","parts":{"2":{"added":{"by":200,"until":210}}}}`), attached: true,
		},
	} {
		d := newDesk(t, "")
		values := stored()
		replace(`"topic walferry.dead-letters"`, `"`+d.letters.PlaceID()+`","restarts_totals":true`)(d, values)
		c.change(d, values)
		d.put(values)

		former, err := checkpoint.Parse(values["shop/s"])
		d.must(err)
		doubts, err := ReadFormerDoubts(t.Context(), d.DB, d.values(), former)
		d.must(err)

		got := doubts.Of("public.outbox")
		isRight := strings.Contains(got.Lost, c.lost) && (got.Lost == "") == (c.lost == "")
		if !isRight || got.Attached != c.attached {
			t.Errorf("%s: got the doubts %+v, want %q and %v", name, got, c.lost, c.attached)
		}
	}
}

// Transaction 50 is before the streak, so nothing but the letter says anything of its rows.
func TestADiscardedLetterOfAFormerServerNeedsNoTransactionID(t *testing.T) {
	db := options(t, "")
	for systemID, want := range map[string]State{"7": Unknown, "6": Discarded} {
		e := evidenceOf(Load(db, stored()), doubts{})
		l := letter("given up", "big", 200, state.Discarded)
		l.Position = event.Position{SystemID: systemID, Timeline: 1, CommitLSN: 0x1000}
		if err := e.indexLetter(NewOpener(db), l); err != nil {
			t.Fatal(err)
		}

		got, err := e.Row(rowOf(db, "given up", "big", 50))
		if err != nil || got != want {
			t.Errorf("a letter of cluster %s: got the state %v and %v, want %v", systemID, got, err, want)
		}
		e.Close()
	}
}

func TestAnOpenLetterOfAFormerServerParksAllEventsOfItsKey(t *testing.T) {
	db := options(t, "")
	e := evidenceOf(Load(db, stored()), doubts{})
	defer e.Close()
	key := keyInAll([]byte("a"))
	lowerID := Since{xid: 50}

	for systemID, wantParked := range map[string]bool{"7": false, "6": true} {
		l := letter("open", "big", 200, state.Open)
		l.Position = event.Position{SystemID: systemID, Timeline: 1, CommitLSN: 0x1000}
		keys := ParkedKeys{}
		keys.Add(key, e.parksSince(l))

		keys.Postpone(key, &rowOf(db, "another", "big", 60).Event)
		if got := keys.Has(key, lowerID); got != wantParked {
			t.Errorf("a letter of cluster %s: got parked %v, want %v", systemID, got, wantParked)
		}

		keys.Postpone(key, &rowOf(db, "open", "big", 60).Event)
		if keys.Has(key, lowerID) {
			t.Errorf("a letter of cluster %s parks the rows before its own", systemID)
		}
	}
}
