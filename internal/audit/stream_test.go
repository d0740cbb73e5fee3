package audit

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/replication"
)

// slot has one row in each transaction, whose commit LSN is its number.
type slot struct {
	values state.Values
	stream *Stream
	sent   event.LSN
}

func (s *slot) restart(walEnd event.LSN) {
	timelines, _ := replication.ParseTimelines(1, "")
	s.stream = NewStream([]*Table{outbox()}, "k")
	s.stream.Resume(s.values, checkpoint.ServerState{SystemID: "7", Timelines: timelines, WALEnd: walEnd})
	s.stream.Follow(&replication.Publication{Names: map[uint32]string{1: "public.outbox"}}, nil)
	if c, err := checkpoint.Parse(s.values["k"]); err == nil {
		s.sent = c.Pos - 1
	}
}

func (s *slot) send() {
	s.sent++
	ev := eventOf(outbox(), fmt.Sprintf("%08x-0000-7000-8000-000000000000", int(s.sent)*50), "k", nil)
	ev.Position.CommitLSN = s.sent
	_ = s.stream.Send(ev, func() error { return nil })
}

// write stores a checkpoint that covers the rows up to acked. It writes one key after another, and stops after that many.
func (s *slot) write(acked event.LSN, keys int) {
	c := checkpoint.Checkpoint{Version: 1, SystemID: "7", Timeline: 1, Pos: acked + 1}
	values := s.stream.Beside(func(*checkpoint.Checkpoint) state.Values { return state.Values{} })(&c)
	order := append(slices.Sorted(maps.Keys(values)), "k")
	values["k"], _ = json.Marshal(c)
	for _, key := range order[:min(keys, len(order))] {
		s.values[key] = values[key]
	}
}

func (s *slot) counted(t *testing.T) int64 {
	t.Helper()
	counts, err := StoredCounts(s.values, "k")
	if err != nil {
		t.Fatal(err)
	}
	return counts.Totals[KeyOf("public.outbox")].periods.in(Always()).rows
}

const allKeys, farEnd = 3, 1 << 40

func newSlot(rows int) *slot {
	s := &slot{values: state.Values{}}
	s.restart(farEnd)
	s.write(0, allKeys)
	for range rows {
		s.send()
	}
	s.write(s.sent, allKeys)
	return s
}

func TestEachAcknowledgedRowCountsOnceAcrossCrashes(t *testing.T) {
	for seed := range uint64(100) {
		random, s := rand.New(rand.NewPCG(seed, 0)), newSlot(0)
		var acked, highest event.LSN
		for range 60 {
			for range random.IntN(5) {
				s.send()
			}
			acked += event.LSN(random.IntN(int(s.sent-acked) + 1))
			highest = max(highest, acked)
			keys := random.IntN(12)
			s.write(acked, keys)
			if keys <= allKeys {
				s.restart(farEnd)
				acked = s.sent
			}
			if got := event.LSN(s.counted(t)); got < acked || got > highest {
				t.Fatalf("seed %d: %d rows are counted; the checkpoint covers %d, and %d were acknowledged", seed, got, acked, highest)
			}
		}
	}
}

func TestTotalsEndIfTheyMayLackRows(t *testing.T) {
	for name, harm := range map[string]func(*slot){
		"a writer without totals": func(s *slot) {
			s.stream = nil
			s.write(9, allKeys)
			s.restart(farEnd)
		},
		"a deleted value": func(s *slot) {
			delete(s.values, state.RecentTotalsKey.Of("k"))
			s.restart(farEnd)
		},
		"a restore":            func(s *slot) { s.restart(2) },
		"a loss at the broker": func(s *slot) { s.stream.Withdraw() },
	} {
		s := newSlot(5)
		before := s.stream.tables[KeyOf("public.outbox")].id
		harm(s)
		if !s.stream.Changed() {
			t.Errorf("%s: nothing is to be written", name)
		}
		s.write(s.sent, allKeys)
		if got := s.counted(t); got != 0 || s.stream.tables[KeyOf("public.outbox")].id == before {
			t.Errorf("%s: the totals continue, with %d rows", name, got)
		}
	}
}
