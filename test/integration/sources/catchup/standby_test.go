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
