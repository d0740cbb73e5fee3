package statetest

import (
	"bytes"
	"cmp"
	"errors"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
)

func letter(n int) *state.Letter {
	return &state.Letter{
		Position: event.Position{SystemID: systemID, Timeline: 1, CommitLSN: 0x1000, Index: uint64(n)},
		XID:      1<<32 - 1, Committed: time.UnixMicro(1_700_000_000_000_001).UTC(), Where: "public.outbox", ID: strconv.Itoa(n),
		KeyHash: state.Hash([]byte("key")), Kind: route.Unroutable, Reason: "no topic",
		Columns: []string{"id"}, Types: []decode.Type{{OID: 25, Modifier: -1}}, WAL: []byte("I\x00" + strconv.Itoa(n)),
	}
}

func (d Database) add(t *testing.T, letters ...*state.Letter) {
	t.Helper()
	must(t, d.Store.Prepare(t.Context(), systemID, func(string) {}))
	out, err := d.Broker.Open(t.Context(), d.Sink)
	must(t, err)
	defer out.Close()
	w := d.Letters.Writer()
	defer w.Close()
	var stored atomic.Int64
	for _, l := range letters {
		must(t, w.Add(t.Context(), out, l, time.Now(), func(err error) {
			if err == nil {
				stored.Add(1)
			}
		}))
	}
	must(t, out.Flush(t.Context()))
	if n := int(stored.Load()); n != len(letters) {
		t.Fatalf("%d of %d letters are acknowledged", n, len(letters))
	}
}

func (d Database) scan(t *testing.T) (letters []state.Letter) {
	t.Helper()
	must(t, d.Letters.Scan(t.Context(), func(l *state.Letter) error {
		kept := *l
		kept.WAL = bytes.Clone(l.WAL)
		letters = append(letters, kept)
		return nil
	}))
	return letters
}

func (d Database) version(t *testing.T) string {
	t.Helper()
	version, err := d.Letters.Version(t.Context())
	must(t, err)
	return version
}

func (d Database) retry(t *testing.T) state.Retry {
	t.Helper()
	r, err := d.Letters.Retry(t.Context(), systemID, d.Sink)
	must(t, err)
	return r
}

func (d Database) hasOutcomes(t *testing.T, want ...state.Outcome) {
	t.Helper()
	var got []state.Outcome
	for _, l := range d.scan(t) {
		got = append(got, l.Outcome)
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("the outcomes are %q, want %q", got, want)
	}
}

func keepsLettersWhole(t *testing.T, p Place) {
	var want []*state.Letter
	for n := 600; n > 0; n-- { // not in the order of their positions
		want = append(want, letter(n))
	}
	want[0].ID, want[0].Reason, want[0].Where = "\x00\xff'\\", "\x00\xff", "logical message \xff"
	want[1].ID, want[1].KeyHash, want[1].Columns, want[1].Types = "", "", nil, nil
	want[2].WAL = bytes.Repeat([]byte{0, 1, 0xff}, 1<<20)
	want[3].Position = want[4].Position // as after a restore
	want[5].Position.CommitLSN = 0      // a row that was read from its table
	p.add(t, want...)
	p.add(t, want[2], want[0])
	p.Neighbor.add(t, letter(1), letter(1000))
	got := p.scan(t)
	if len(got) != len(want) {
		t.Fatalf("%d letters, want %d", len(got), len(want))
	}
	for i, l := range want {
		if l.Database, l.Time = p.Name, got[i].Time; !reflect.DeepEqual(l, &got[i]) || time.Since(l.Time).Abs() > time.Hour {
			t.Fatalf("letter %d has changed: %s, id %q, added at %s", i, got[i].Position, got[i].ID, l.Time)
		}
	}
	p.Neighbor.hasOutcomes(t, state.Open, state.Open)
	stop := errors.New("stop")
	if err := p.Letters.Scan(t.Context(), func(*state.Letter) error { return stop }); !errors.Is(err, stop) {
		t.Errorf("Scan returns %v, want the error of its visitor", err)
	}
}

func closesLetters(t *testing.T, p Place) {
	long, empty := letter(0), p.version(t)
	long.ID = strings.Repeat("long", 5000)
	p.add(t, long, letter(1), letter(2), letter(3))
	p.Neighbor.add(t, letter(1))
	added, outcomes := p.version(t), []state.Outcome{state.Published, state.Discarded, state.Superseded, state.Open}
	r := p.retry(t)
	ev := &decode.Event{Position: long.Position, ID: []byte("0"), AggregateType: []byte("order"), AggregateID: []byte("k"), Payload: []byte("{}")}
	must(t, r.Sink().Publish(t.Context(), ev, time.Now(), func(error) {}))
	must(t, r.Commit(t.Context()))
	if n := p.Published(); n != 1 {
		t.Errorf("%d events after Commit, want 1", n)
	}
	must(t, p.Letters.Scan(t.Context(), func(l *state.Letter) error {
		if how := outcomes[l.Position.Index]; how != state.Open {
			return cmp.Or(r.Resolve(t.Context(), l, how), r.Commit(t.Context()))
		}
		return r.Resolve(t.Context(), l, state.Discarded) // never committed
	}))
	r.Close(t.Context())
	if closed := p.version(t); empty == added || added == closed {
		t.Errorf("the versions are %q, %q and %q", empty, added, closed)
	}
	p.add(t, letter(1)) // as after a crash
	p.hasOutcomes(t, outcomes...)
	p.Neighbor.hasOutcomes(t, state.Open)
	if l := p.scan(t)[0]; cmp.Or(l.IDHash, state.Hash([]byte(l.ID))) != state.Hash([]byte(long.ID)) {
		t.Error("the long id cannot be recognized")
	}
}

func oneRetry(t *testing.T, p Place) {
	p.add(t, letter(0))
	first := p.retry(t)
	defer first.Close(t.Context())
	second, err := p.Letters.Retry(t.Context(), systemID, p.Sink)
	excluded := errors.Is(err, broker.ErrBusy)
	if !excluded {
		must(t, err)
		defer second.Close(t.Context())
	}
	if err = first.Resolve(t.Context(), letter(0), state.Discarded); err == nil {
		err = first.Commit(t.Context())
	}
	if excluded {
		must(t, err)
		p.hasOutcomes(t, state.Discarded)
		return
	}
	if err == nil {
		t.Error("the earlier retry was not fenced")
	}
	p.hasOutcomes(t, state.Open)
}
