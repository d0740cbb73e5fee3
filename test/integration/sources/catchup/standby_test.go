package catchup

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// Copies of a slot do not wait for synchronized_standby_slots.
func TestNothingIsPublishedThatTheStandbyLacks(t *testing.T) {
	for _, version := range []string{"17", newest} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			l := newLab(t, version, nil, small, toFile)
			standby, err := l.pg.Standby(t.Context(), servers.StandbyOptions{Slot: "standby"})
			l.Check(err)
			t.Cleanup(func() { _ = standby.Close() })
			l.Check(l.pg.SetConf(t.Context(), map[string]string{"synchronized_standby_slots": "standby"}))
			l.write(20)
			l.AwaitQuery("true", "SELECT restart_lsn > $1 FROM pg_replication_slots WHERE slot_name = 'standby'", l.end())
			l.Check(standby.Stop("fast"))
			l.write(20)

			p := l.Run()
			site.Await(t, "the wait for the standby", func() error {
				if status := p.Status(); status["waits_for"] != "standby" {
					return fmt.Errorf("got %v", status)
				}
				return nil
			})
			if read, _ := catchUpOf(p, "read_bytes").(float64); read < 1<<20 {
				t.Errorf("the readers have read only %.0f bytes", read)
			}
			p.Kill()
			l.Check(l.pg.Kill())
			l.Check(standby.Start(t.Context()))
			l.Check(standby.Promote(t.Context()))
			l.DSN = standby.DSN(l.Name)
			has, _ := strconv.Atoi(l.Query("SELECT count(*) FROM outbox"))
			if got := strings.Count(l.published(), "\n"); got > has || got < has/2 { // the stream sends nothing until the standby has all
				t.Errorf("%d events are published, and the new primary has %d", got, has)
			}
		})
	}
}

func TestACatchUpWaitsForACommit(t *testing.T) {
	t.Parallel()
	l := newLab(t, newest, map[string]string{"synchronous_standby_names": "absent", "synchronous_commit": "local"}, small, toFile)
	l.write(20)
	visible := l.seq
	writer := l.Connect()
	returned := make(chan error, 1)
	go func(insert string) {
		_, err := writer.Exec(t.Context(), "SET synchronous_commit = on;"+insert)
		returned <- err
	}(l.insert(1, 10))
	const waiting = " FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
	l.AwaitQuery("1", "SELECT count(*)"+waiting)
	l.write(2)

	p := l.Run()
	site.Await(t, "the wait for the standby", func() error {
		waitsFor := p.Status()["waits_for"]
		got := strings.Count(l.published(), "\n")
		if got > visible {
			t.Fatalf("got %d events while a COMMIT waits, want %d", got, visible)
		}
		if waitsFor != "standby" || got < visible {
			return fmt.Errorf("got %d events, and a wait for %v", got, waitsFor)
		}
		return nil
	})
	if readers, _ := catchUpOf(p, "readers").(float64); readers == 0 {
		t.Error("the event waits in the stream, so this test shows nothing")
	}
	l.Exec("SELECT pg_cancel_backend(pid)" + waiting)
	l.Check(<-returned)
	l.CaughtUp()
	p.Stop()
	l.same(l.published(), l.streamed())
}

// The confirmation of a leg is held, and there is no checkpoint that would skip it the next time.
func TestUnderTheWildcardAnOpenTransactionRepeatsNoLeg(t *testing.T) {
	t.Parallel()
	l := newLab(t, newest, map[string]string{"synchronous_standby_names": "*", "synchronous_commit": "local"}, small, toPipe)
	l.write(100)
	open := l.Connect()
	_, err := open.Exec(t.Context(), "BEGIN; INSERT INTO business VALUES (1)")
	l.Check(err)
	p := l.Start("run", "--until-lsn", l.end())
	p.Exit(0, "catching up")
	l.Check(open.Close(t.Context()))
	l.same(p.Stdout(), l.streamed())
}
