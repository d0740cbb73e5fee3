package poll

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// aMark is part of each transaction that marks rows.
const aMark = "walferry_mark"

// newKeeper returns a keeper that has three acknowledged rows to mark.
func newKeeper(t *testing.T) (*rig, *keeper) {
	r := newRig(t, "by: status")
	r.on("select "+table.SnapshotXmax, walsender.Answer(900))
	r.on("select to_jsonb(p)", walsender.Answer(`{"version": 1}`))
	r.on("select json_build_object('SystemID'", failure("57014"))
	r.on("select string_agg(name", walsender.Answer(""))
	p := NewPoller(&Lease{Record: r.record(), db: r.Database}, nil)
	p.Failures = MarkFailures{}
	b := newBatch(0, 1, 2, 3)
	for i := range b.acked {
		b.acked[i].Store(true)
	}
	p.queue.push(b)
	p.queue.push(&batch{final: true})
	return r, &keeper{Poller: p, conn: r.conn, markAt: make([]time.Time, 1)}
}

func TestALockedRowIsMarkedLater(t *testing.T) {
	r, k := newKeeper(t)
	r.on(aMark, walsender.Answer(`{"Locked": [1]}`), walsender.Answer(`{}`))
	for _, want := range [][]rowID{{{place: 2}}, nil} {
		if _, err := k.step(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		if got := k.queue.inFlight(0); !slices.Equal(got, want) || k.Status().CaughtUp != (want == nil) {
			t.Errorf("got %v in flight, and caught up: %t; want %v", got, k.Status().CaughtUp, want)
		}
	}
	if got := k.lease.Places[outbox].FirstMark; got.XID != 900 || r.count(`"first_mark":{"xid":900`) != r.count(aMark) {
		t.Errorf("got the first mark %+v, want transaction 900, stored with each mark", got)
	}
	if k.lease.Writes != 11 {
		t.Errorf("got %d writes, want 11: only the first has covered new rows", k.lease.Writes)
	}
}

func TestOnlyAMarkThatCannotSucceedStopsPolling(t *testing.T) {
	for code, want := range map[string]int{"23514": markAttempts, noEffectState: markAttempts, "40P01": 3 * markAttempts, "55P03": 3 * markAttempts} {
		r, k := newKeeper(t)
		r.on(aMark, failure(code))
		var err error
		for err == nil && r.count(aMark) < 3*markAttempts {
			_, err = k.step(t.Context(), true)
		}
		stopped := err != nil && strings.Contains(err.Error(), "delivered rows of table")
		if got := r.count(aMark); got != want || stopped != (want == markAttempts) {
			t.Errorf("SQLSTATE %s: got %v after %d marks, want %d marks", code, err, got, want)
		}
		if n := len(k.queue.inFlight(0)); n != 3 || k.Status().CaughtUp {
			t.Errorf("SQLSTATE %s: got %d rows in flight, and caught up: %t; want all 3", code, n, k.Status().CaughtUp)
		}
	}
}

func TestAWriteWithoutTheLeaseRenewsNothing(t *testing.T) {
	r, k := newKeeper(t)
	r.on("update walferry_poll.pollers", failure(lostState))
	before := k.renewedAt.Load()
	if _, err := k.step(t.Context(), true); !errors.Is(err, ErrLost) {
		t.Errorf("got %v, want %v", err, ErrLost)
	}
	if k.renewedAt.Load() != before || k.writes.Load() != 10 {
		t.Errorf("the lease counts as renewed, or the witness would get %d writes instead of 10", k.writes.Load())
	}
}

func TestAMarkWaitsOnlyIfNothingElseDoes(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*keeper)
		now    bool
		marks  int
	}{
		"a steady load":           {change: func(*keeper) {}},
		"a stop or a dead letter": {change: func(*keeper) {}, now: true, marks: 1},
		"the end of a backlog":    {change: func(k *keeper) { k.caughtUp.Store(0) }, marks: 1},
		"a full batch":            {change: func(k *keeper) { k.db.Batch = 3 }, marks: 1},
		"a flush":                 {change: func(k *keeper) { k.wantsFlush.Store(true) }, marks: 1},
		"a renewal":               {change: func(k *keeper) { k.written = time.Time{} }, marks: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, k := newKeeper(t)
			r.on(aMark, walsender.Answer(`{}`))
			k.SaveEvery = time.Second
			k.written = time.Now().Add(-time.Millisecond)
			k.sawRemovals = time.Now()
			k.watches[0].due = time.Now().Add(time.Hour)
			k.caughtUp.Store(1)
			c.change(k)
			next, err := k.step(t.Context(), c.now)
			if got := r.count(aMark); err != nil || got != c.marks {
				t.Errorf("%s: got %d marks and %v, want %d", name, got, err, c.marks)
			}
			if c.marks == 0 && next != markWithin {
				t.Errorf("%s: the next step follows after %s, want %s", name, next, markWithin)
			}
			<-time.After(markWithin)
			_, err = k.step(t.Context(), false)
			if got := r.count("update walferry_poll.pollers"); err != nil || got != 1 || r.count(aMark) != 1 {
				t.Errorf("%s: got %d writes and %v, want one, with the mark", name, got, err)
			}
		})
	}
}
