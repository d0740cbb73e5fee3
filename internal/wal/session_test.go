package wal

import (
	"bytes"
	"testing"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/pgoutput"
	"github.com/walferry/walferry/internal/publish/downstream"
	"github.com/walferry/walferry/replication"
)

// newSession returns a session that has connected to nothing.
func newSession(t *testing.T) *session {
	t.Helper()
	cfg, err := config.Parse("test.yaml", []byte(`
databases:
  - {name: shop, dsn: "postgres://walferry@127.0.0.1/shop", slot: walferry, publication: walferry, outbox: [{table: public.outbox}], messages: {prefix: outbox}}
kafka:
  brokers: ["localhost:9092"]
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	db := database.DB{Settings: database.Settings{Database: cfg.Databases[0], Kafka: cfg.Kafka, Checkpoint: cfg.Checkpoint}}
	return NewRunner(downstream.New(db.Remember(nil), &monitor.Monitor{}, nil), nil).begin(nil, nil)
}

// Any role can write large messages that are not transactional. All of those between two transactions have the same position.
func TestLargeMessagesDoNotPileUp(t *testing.T) {
	s := newSession(t)
	s.decoder = decode.NewDecoder(s.runner.decode)
	s.wire.decoder = s.decoder
	s.wire.keeps = true
	for _, wal := range [][]byte{pgoutput.AppendBegin(nil, 0x1000, time.Now(), 7), pgoutput.AppendCommit(nil, 0, 0x1000, 0x1030, time.Now())} {
		if _, err := s.decoder.Decode(wal); err != nil {
			t.Fatal(err)
		}
	}
	message := pgoutput.AppendMessage(nil, false, 0x1000, "other", make([]byte, 1<<20))
	for range 3 {
		s.wire.keepLarge(message[:1000], len(message)-1000)
		s.wire.keepLarge(message[1000:], 0)
	}
	if !bytes.Equal(s.wire.large.wal, message) {
		t.Errorf("%d bytes are kept of a message of %d", len(s.wire.large.wal), len(message))
	}
}

// A table that was taken into the configuration is part of the next comparison.
func TestANewTableIsWrittenDownAtOnce(t *testing.T) {
	before := replication.Membership{"publication": "1/10", "public.a": "2/20"}
	after := replication.Membership{"publication": "1/10", "public.a": "2/20", "public.b": "3/30"}
	timelines, _ := replication.ParseTimelines(1, "")
	s := newSession(t)
	for _, test := range []struct {
		now  replication.Membership
		want bool
	}{{before, false}, {after, true}} {
		c := checkpoint.Checkpoint{Version: 1, SystemID: "7000", Timeline: 1, Pos: 100, Membership: before}
		s.stream = &replication.Stream{Publication: &replication.Publication{Membership: test.now}}
		_, rewrite, err := s.resumePoint(t.Context(), &c, before, checkpoint.ServerState{SystemID: "7000", Timelines: timelines, Start: 100, WALEnd: 100, Membership: test.now})
		if err != nil || rewrite != test.want {
			t.Errorf("%v: rewrite %t, want %t: %v", test.now, rewrite, test.want, err)
		}
	}
}

// Exactly-once has aborted what was on its way when a primary died, and what was sent on another timeline says nothing.
func TestLostWALEndsWhereSendingEnded(t *testing.T) {
	timelines, _ := replication.ParseTimelines(2, "1\t0/1500000\tno recovery target specified\n")
	c := &checkpoint.Checkpoint{Version: 1, SystemID: "7000", Timeline: 1, Pos: 0x14fff00}
	for name, test := range map[string]struct {
		timeline uint32
		out      mode
		want     checkpoint.Range
	}{
		"at least once":        {1, nil, checkpoint.Range{From: 0x1500000, To: 0x1500100}},
		"exactly once":         {1, &exactlyOnce{}, checkpoint.Range{}},
		"on the next timeline": {2, nil, checkpoint.Range{}},
	} {
		s := newSession(t)
		s.runner.sent, s.mode = event.Position{Timeline: test.timeline, CommitLSN: 0x1500100}, test.out
		s.stream = &replication.Stream{Publication: &replication.Publication{}}
		got, _, err := s.resumePoint(t.Context(), c, nil, checkpoint.ServerState{SystemID: "7000", Timelines: timelines, Start: 0x14fff00, WALEnd: 0x1500200})
		if err != nil || got.LostWAL != test.want {
			t.Errorf("%s: lost %v, want %v: %v", name, got.LostWAL, test.want, err)
		}
	}
}
