package flow

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/replication"
)

const (
	mib   = 1 << 20
	start = event.LSN(1<<30 + 100)
)

// watch returns the report after each of so many seconds, with a sample every 5 s. Unless edit changes it, the sample is that of a
// leader whose slot has confirmed everything.
func watch(seconds int, edit func(second int, s *Sample)) (reports []Report) {
	var samples []Sample
	for second := 0; second <= seconds; second += 5 {
		s := Sample{
			At:  time.Unix(int64(second), 0),
			Own: Own{Walsender: "77", Session: true},
			Slot: replication.Slot{
				Active: true, ActivePID: "77", Holder: "pid 77", WALStatus: "reserved", KeepLimit: -1, SafeWALSize: -1,
				RestartLSN: start, ConfirmedFlush: start, ServerLSN: start,
			},
		}
		edit(second, &s)
		samples = forget(append(samples, s))
		reports = append(reports, reportOf(Deployment{}, &Watch{Samples: samples, Patience: Patience(time.Second)}))
	}
	return reports
}

func TestWithoutAStoreAHeldConfirmationOfAnotherInstanceIsNoStall(t *testing.T) {
	var samples []Sample
	for second := range int64(100) {
		slot := replication.Slot{Active: true, ActivePID: "78", ConfirmedFlush: start, ServerLSN: start + mib, Standbys: replication.Wildcard}
		samples = append(samples, Sample{At: time.Unix(second, 0), Slot: slot})
	}
	for noStore, want := range map[bool]Verdict{true: Unknown, false: Stalled} {
		got := reportOf(Deployment{NoStore: noStore}, &Watch{Samples: samples, Patience: Patience(time.Second)}).Progress
		if got.Verdict != want {
			t.Errorf("without a store: %t: got %+v, want %s", noStore, got, want)
		}
	}
}

func TestWhoStalls(t *testing.T) {
	for name, test := range map[string]struct {
		edit func(second int, s *Sample)
		side Side
		says string
	}{
		"a frozen walsender":       {func(int, *Sample) {}, Walsender, "pg_terminate_backend(77)"},
		"frozen while it decodes":  {func(_ int, s *Sample) { s.Slot.RestartLSN, s.Slot.Busy = 1, true }, Walsender, "pg_terminate_backend(77)"},
		"a process of a catch-up":  {func(_ int, s *Sample) { s.Own.Reader = "78" }, Postgres, "pg_terminate_backend(78)"},
		"that of the last session": {func(_ int, s *Sample) { s.Own.Session = false }, OldWalsender, "session that has ended, pid 77"},
		"the same, during a pause": {func(second int, s *Sample) { s.Own.Session, s.Own.Paused = false, second >= 150 && second < 300 }, OldWalsender, "pid 77"},
		"another instance":         {func(_ int, s *Sample) { s.Own = Own{} }, Other, "walferry status"},
		"another, without a store": {func(_ int, s *Sample) { s.Own, s.Blind = Own{}, true }, Other, "pid 77"},
		"the broker":               {func(_ int, s *Sample) { s.Own.Waits = Broker }, Broker, "repair the broker"},
		"the store":                {func(_ int, s *Sample) { s.Own.Waits = Store }, Store, "checkpoint"},
		"the store, while the broker gets further": {func(second int, s *Sample) {
			s.Own.Waits, s.Own.Partial = Store, Partial{replication.Progress{Index: uint64(second)}, int64(second)}
		}, Store, "checkpoint"},
		"sessions that repeat the same events": {func(second int, s *Sample) {
			s.Own.Waits, s.Own.Partial.Acknowledged = Broker, 100-int64(second%20)
		}, Broker, "repair the broker"},
		"a standby server": {func(_ int, s *Sample) { s.Slot.WaitsForStandby = true }, Standby, "start the standby"},
		"a COMMIT that waits": {func(_ int, s *Sample) {
			s.Own.Waits, s.Own.Why = Standby, "a COMMIT waits"
		}, Standby, "start the standby"},
		"a checkpoint that waits": {func(second int, s *Sample) {
			s.Own.Waits, s.CommitWaits = Store, second%20 == 0
		}, Standby, "start the standby"},
		"a halt":                     {func(_ int, s *Sample) { s.Own, s.Slot.Active = Own{Halted: true}, false }, Bridge, "halted"},
		"sessions that do not start": {func(_ int, s *Sample) { s.Own, s.Slot.Active = Own{}, false }, Bridge, "last error"},
		"sessions that the broker ends": {func(second int, s *Sample) {
			s.Own.Waits = Broker
			if second%10 == 0 {
				s.Own.Session, s.Own.Waits, s.Slot.Active, s.Slot.ActivePID = false, "", false, ""
			}
		}, Broker, "repair the broker"},
		"instances that take turns while the store is away": {func(second int, s *Sample) {
			s.Own.Waits, s.Slot.ActivePID = Store, fmt.Sprint(second)
			if second%15 == 0 {
				s.Own.Walsender = s.Slot.ActivePID
			} else {
				s.Own = Own{}
			}
		}, Store, "checkpoint"},
	} {
		t.Run(name, func(t *testing.T) {
			const from = 100
			for i, r := range watch(3600, func(second int, s *Sample) {
				if second >= from {
					s.Slot.ServerLSN += event.LSN(second) * 1000
					test.edit(second, s)
				}
			}) {
				p, waited := r.Progress, 5*i-from
				if waited < 40 && p.Verdict != Flowing {
					t.Fatalf("after %d s: got %+v, want no alarm", waited, p)
				}
				if waited >= 40 && (p.Verdict != Stalled || p.Side != test.side || p.Seconds != float64(waited) || !strings.Contains(p.Reason+p.Cure, test.says)) {
					t.Fatalf("after %d s: got %+v, want side %s and %q", waited, p, test.side, test.says)
				}
			}
		})
	}
}

func TestNoFalseAlarm(t *testing.T) {
	for name, edit := range map[string]func(second int, s *Sample){
		"an idle server": func(int, *Sample) {},
		"an event after an idle hour": func(second int, s *Sample) {
			if second >= 3590 {
				s.Slot.ServerLSN += 500
			}
		},
		"a backlog": func(second int, s *Sample) {
			s.Slot.ServerLSN, s.Slot.ConfirmedFlush = start+900*mib, start+event.LSN(second)
		},
		"WAL of other databases, confirmed every 35 s": func(second int, s *Sample) {
			s.Slot.ServerLSN, s.Slot.ConfirmedFlush = start+event.LSN(second+1), start+event.LSN(second-second%35)
		},
		"a large transaction that is published": func(second int, s *Sample) {
			s.Slot.ServerLSN, s.Own.Waits, s.Stored = start+mib, Broker, replication.Progress{Commit: start, Index: uint64(second)}
		},
		"a transaction whose events are acknowledged slowly": func(second int, s *Sample) {
			s.Slot.ServerLSN, s.Own.Waits, s.Own.Partial.Acknowledged = start+mib, Broker, 1+int64(second/20)
		},
		"a large transaction, seen by a standby that reads the checkpoint now and then": func(second int, s *Sample) {
			s.Slot.ServerLSN, s.Own = start+mib, (Own{})
			if second%15 == 0 {
				s.Stored = replication.Progress{Commit: start, Index: uint64(second)}
			}
		},
		"a large transaction that is decoded": func(second int, s *Sample) {
			s.Slot.RestartLSN, s.Slot.ServerLSN, s.Works = 1, start+mib, second < 900
			if second >= 900 {
				s.Slot.ConfirmedFlush = s.Slot.ServerLSN
			}
		},
	} {
		for i, r := range watch(3600, edit) {
			if p := r.Progress; p.Verdict == Stalled || p.Verdict == Unknown && i > 7 {
				t.Errorf("%s, after %d s: %+v", name, 5*i, p)
				break
			}
		}
	}
}

func TestATransactionExplainsSilenceByItsSize(t *testing.T) {
	reports := watch(200, func(_ int, s *Sample) { s.Slot.ServerLSN, s.Works = start+100*mib, true })
	for second, want := range map[int]Verdict{0: Unknown, 35: Unknown, 40: Decoding, 95: Decoding, 100: Stalled} {
		if got := reports[second/5].Progress; got.Verdict != want {
			t.Errorf("after %d s: got %+v, want %s", second, got, want)
		}
	}
}

func TestAWalsenderThatStopsDecodingIsNamed(t *testing.T) {
	reports := watch(200, func(second int, s *Sample) {
		s.Slot.ServerLSN, s.Slot.Busy, s.Works = start+900*mib, true, second <= 100
	})
	for second, want := range map[int]Verdict{100: Decoding, 135: Decoding, 140: Stalled, 200: Stalled} {
		if got := reports[second/5].Progress; got.Verdict != want {
			t.Errorf("after %d s: got %+v, want %s", second, got, want)
		}
	}
}

// filling is a slot with a limit of 512 MiB that a transaction holds back while 1 MiB is written each second.
func filling(second int, s *Sample) {
	s.Slot.ServerLSN += event.LSN(second) * mib
	s.Slot.ConfirmedFlush, s.Slot.KeepLimit, s.Slot.SafeWALSize = s.Slot.ServerLSN, 512*mib, int64(520-second)*mib
	s.Oldest = &Transaction{XID: "9", PID: 4711, Application: "report", Database: "shop", Seconds: float64(second)}
}

func TestRoom(t *testing.T) {
	reports := watch(600, filling)
	for second, want := range map[int]string{
		20:  "the slot keeps 4 % of its limit of 512 MiB: 492 MiB are left",
		100: "the slot keeps 20 % of its limit of 512 MiB: 412 MiB are left, for about 7 min at this rate",
		455: "the slot keeps 89 % of its limit of 512 MiB: 57 MiB are left, for about 57 s at this rate",
		600: "the slot keeps 117 % of its limit of 512 MiB: the next checkpoint of Postgres may invalidate it",
	} {
		if got := reports[second/5].Room; got.String() != want || got.Critical() != (second >= 455) {
			t.Errorf("after %d s: got %q, critical %t, want %q", second, got, got.Critical(), want)
		}
	}
	for name, test := range map[string]struct {
		slot replication.Slot
		want *Room
	}{
		"no limit":                {replication.Slot{RestartLSN: start, ServerLSN: start, KeepLimit: -1, SafeWALSize: -1}, nil},
		"lost":                    {replication.Slot{ServerLSN: start, KeepLimit: mib, SafeWALSize: -1, WALStatus: "lost"}, nil},
		"wal_keep_size is larger": {replication.Slot{RestartLSN: start, ServerLSN: start + 100*mib, KeepLimit: 64 * mib, SafeWALSize: 916 * mib}, &Room{1000 * mib, 900 * mib, 0.1, 0}},
	} {
		if got := RoomOf(&test.slot); (got == nil) != (test.want == nil) || got != nil && *got != *test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestASlotThatGivesWALBackHasNoDeadline(t *testing.T) {
	for i, r := range watch(600, func(second int, s *Sample) {
		filling(second, s)
		s.Slot.RestartLSN, s.Slot.SafeWALSize = start+event.LSN(second-second%20)*mib, 500*mib
	}) {
		if r.Room.Seconds != 0 {
			t.Fatalf("after %d s: %s", 5*i, r.Room)
		}
	}
}

func TestTheTransactionIsNamed(t *testing.T) {
	reports := watch(100, filling)
	if got := reports[25/5].HeldBackBy; got != nil {
		t.Errorf("a young transaction is named: %s", got)
	}
	for want, got := range map[string]*Transaction{
		`the transaction of pid 4711 (application "report", database "shop"), open for 100 s`: reports[100/5].HeldBackBy,
		`the prepared transaction "a\nb" (database "shop"), open for 3 h`:                     {GID: "a\nb", Database: "shop", Seconds: 3 * 3600},
		"the transaction of pid 1 (application \"\", database \"x\"), open for at least 15 s; its age shows after `GRANT pg_read_all_stats TO r`": {
			PID: 1, Database: "x", Seconds: 15, Grant: "GRANT pg_read_all_stats TO r",
		},
	} {
		if got.String() != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for _, r := range watch(100, func(second int, s *Sample) { filling(second, s); s.Slot.ConfirmedFlush = start }) {
		if r.HeldBackBy != nil {
			t.Fatalf("a transaction is blamed for WAL that is not confirmed: %s", r.HeldBackBy)
		}
	}
}

func TestRareConfirmationsMakeNoYoungTransactionGuilty(t *testing.T) {
	// The slot keeps the WAL since its last confirmation. A transaction of hidden age begins after 30 s.
	const begins = 30
	reports := watch(60, func(second int, s *Sample) {
		s.Slot.ServerLSN += event.LSN(second) * mib
		s.Slot.Standbys = replication.Wildcard
		s.Slot.Accept(s.Slot.ServerLSN)
		if second >= begins {
			s.Oldest = &Transaction{XID: "9", PID: 4711, Seconds: float64(second - begins), Grant: "GRANT pg_read_all_stats TO r"}
		}
	})

	for age, isNamed := range map[int]bool{10: false, 25: false, 30: true} {
		if got := reports[(begins+age)/5].HeldBackBy; (got != nil) != isNamed {
			t.Errorf("at the age of %d s: got %v, want it named: %t", age, got, isNamed)
		}
	}
}

func TestTheLogSaysEachChangeOnce(t *testing.T) {
	var log bytes.Buffer
	j := journal{log: zerolog.New(&log)}
	for i, r := range watch(620, func(second int, s *Sample) {
		if second < 600 {
			filling(second, s)
		}
		if second >= 300 && second < 400 {
			s.Slot.ConfirmedFlush = start + 290*mib
		}
	}) {
		j.note(&r, time.Unix(int64(5*i), 0))
	}
	for text, want := range map[string]int{"of its limit": 3, "room again": 1, "held back by": 2, "stalled: ": 1, "move again": 1} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("%d lines with %q, want %d:\n%s", got, text, want, &log)
		}
	}
}

func TestRowsThatWait(t *testing.T) {
	for want, own := range map[Side]Own{
		Broker: {Session: true, Waits: Broker}, Postgres: {Session: true, Waits: Postgres}, Other: {Standby: true}, Bridge: {Halted: true},
	} {
		for i, r := range watch(900, func(second int, s *Sample) { // idle, busy, and then nothing moves
			s.Slot, s.Own, s.Rows = replication.Slot{}, own, &Rows{Wait: second >= 100, Writes: int64(min(max(second, 100), 200)), Holder: "another"}
		}) {
			if p := r.Progress; 5*i < 240 && p.Verdict != Flowing || 5*i >= 240 && p.Side != want || r.Room != nil || r.WALStatus != "" {
				t.Fatalf("after %d s: got %+v, want side %s from 240 s on, and no slot", 5*i, r, want)
			}
		}
	}
}

func TestAfterAPauseOnlyMovementIsGreen(t *testing.T) {
	reports := watch(200, func(second int, s *Sample) {
		s.Slot.ServerLSN, s.Own.Paused, s.Slot.Active = start+mib, second < 100, second >= 100
		if second >= 150 {
			s.Slot.ConfirmedFlush++
		}
	})
	for second, want := range map[int]Verdict{95: Paused, 100: Unknown, 135: Unknown, 140: Stalled, 150: Flowing} {
		if got := reports[second/5].Progress; got.Verdict != want {
			t.Errorf("after %d s: got %+v, want %s", second, got, want)
		}
	}
}

func TestALostSlotComesFirst(t *testing.T) {
	for _, own := range []Own{{Idle: true, Paused: true}, {Idle: true, Halted: true}, {Idle: true}} {
		var log bytes.Buffer
		r := watch(0, func(_ int, s *Sample) { s.Own, s.Slot.Active, s.Slot.WALStatus = own, false, "lost" })[0]
		(&journal{log: zerolog.New(&log)}).note(&r, time.Now())
		if !r.Progress.Lost() || !strings.Contains(log.String(), "the slot is lost") || !strings.Contains(log.String(), "walferry repair") {
			t.Errorf("%+v: got %+v, and the log %s", own, r.Progress, &log)
		}
	}
}

func TestALockedTableStallsWhileOthersMove(t *testing.T) {
	for _, own := range []Own{{Session: true}, {Standby: true}} {
		for i, r := range watch(100, func(second int, s *Sample) {
			s.Slot, s.Own, s.Rows = replication.Slot{}, own, &Rows{Wait: true, Writes: int64(second), Holder: "another", Locked: "by pid 7"}
		}) {
			if p := r.Progress; 5*i < 40 && p.Verdict != Unknown || 5*i >= 40 && p.Side != Postgres || !strings.Contains(p.Reason, "by pid 7") {
				t.Fatalf("after %d s: got %+v", 5*i, p)
			}
		}
	}
}
