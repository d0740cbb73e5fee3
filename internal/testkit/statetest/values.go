package statetest

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/state"
)

func (d Database) acquire(t *testing.T, systemID string) checkpoint.Store {
	t.Helper()
	w, err := d.Store.Acquire(t.Context(), systemID)
	must(t, err)
	t.Cleanup(w.Close)
	return w
}

func (d Database) holds(t *testing.T, want state.Values) {
	t.Helper()
	got, err := d.Store.Read(t.Context())
	must(t, err)
	same(t, got, want)
}

func same(t *testing.T, got, want state.Values) {
	t.Helper()
	if !maps.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("the values are %q, want %q", got, want)
	}
}

func emptyUntilPrepared(t *testing.T, p Place) {
	p.holds(t, nil)
	p.version(t)
	if n := len(p.scan(t)); n != 0 {
		t.Errorf("%d letters", n)
	}
	for _, want := range []int{1, 0} {
		var did []string
		must(t, p.Store.Prepare(t.Context(), systemID, func(what string) { did = append(did, what) }))
		if len(did) != want {
			t.Errorf("Prepare reports %q, want %d lines", did, want)
		}
	}
	p.holds(t, nil)
}

func keepsValues(t *testing.T, p Place) {
	w, odd, gone := p.acquire(t, systemID), p.Key+`/'ü", {\}`, p.Key+"/gone"
	theirs := state.Values{p.Neighbor.Key: []byte("theirs")}
	must(t, p.Neighbor.acquire(t, systemID).Write(t.Context(), theirs))
	must(t, w.Write(t.Context(), state.Values{p.Key: []byte("1"), odd: []byte("\x00\xff'"), gone: []byte("x")}))
	must(t, w.Write(t.Context(), state.Values{p.Key: []byte("2"), gone: nil, p.Key + "/never": nil}))
	want := state.Values{p.Key: []byte("2"), odd: []byte("\x00\xff'")}
	same(t, w.Values(), want)
	p.holds(t, want)

	must(t, state.Put(t.Context(), p.Store, gone, []byte("back")))
	must(t, state.Put(t.Context(), p.Store, odd, nil))
	same(t, p.acquire(t, systemID).Values(), state.Values{p.Key: []byte("2"), gone: []byte("back")})
	p.Neighbor.holds(t, theirs)

	// Read has the index, and sees each change of it. The entries have one value, so that only their keys differ.
	want = state.Values{p.Key: []byte("2"), gone: []byte("back")}
	for _, minute := range []string{"2020-01-01T00:00Z", "2020-01-01T00:01Z", "2020-01-02T00:00Z", "2020-01-01T00:00Z"} {
		key := state.Index.Key(minute).Of(p.Key)
		if want[key] == nil {
			want[key] = []byte("entry")
		} else {
			delete(want, key)
		}
		must(t, state.Put(t.Context(), p.Store, key, want[key]))
		p.holds(t, want)
	}
}

func fences(t *testing.T, p Place) {
	first, note := p.acquire(t, systemID), p.Key+"/note"
	// None of these fences.
	must(t, p.Store.Prepare(t.Context(), systemID, func(string) {}))
	must(t, state.Put(t.Context(), p.Store, note, []byte("note")))
	p.acquire(t, "7001")
	must(t, first.Write(t.Context(), state.Values{p.Key: []byte("first")}))

	second := p.acquire(t, systemID)
	if err := first.Write(t.Context(), state.Values{p.Key: []byte("late"), note: nil}); !errors.Is(err, checkpoint.ErrFenced) {
		t.Errorf("the earlier writer gets %v, want ErrFenced", err)
	}
	p.holds(t, state.Values{p.Key: []byte("first"), note: []byte("note")})
	p.retry(t).Close(t.Context()) // nor does this
	must(t, second.Write(t.Context(), state.Values{p.Key: []byte("second")}))
	second.Close()
	if second.Write(t.Context(), state.Values{p.Key: []byte("closed")}) == nil {
		t.Error("a closed store has written")
	}
}

func awaits(t *testing.T, p Place) {
	note := p.Key + "/note"
	must(t, p.acquire(t, systemID).Write(t.Context(), state.Values{note: []byte("question")}))
	ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
	defer cancel()
	must(t, p.Store.Await(ctx, func(values state.Values) bool {
		if string(values[note]) == "question" {
			must(t, state.Put(ctx, p.Store, note, []byte("answer")))
		}
		return string(values[note]) == "answer"
	}))
	if err := p.Store.Await(ctx, func(state.Values) bool { cancel(); return false }); !errors.Is(err, context.Canceled) {
		t.Errorf("after its context has ended, Await returns %v", err)
	}
}
