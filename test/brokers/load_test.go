package brokers

import (
	"flag"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	reloads = flag.Int("reloads", 2, "how often TestReloadsAndPausesUnderLoad changes the configuration")
	pauses  = flag.Int("pauses", 1, "how often TestReloadsAndPausesUnderLoad pauses")
)

func TestReloadsAndPausesUnderLoad(t *testing.T) {
	t.Parallel()
	for name, source := range map[string]string{"wal": "slot: $NAME, publication: p", "poll": "source: poll"} {
		t.Run(name, func(t *testing.T) {
			onEachBroker(t, false, func(s *scene) { reloadAndPause(s, source) })
		})
	}
}

func reloadAndPause(s *scene, source string) {
	configure := func(n int) {
		s.Configure(fmt.Sprintf("databases: [{name: $NAME, dsn: '$DSN', %s, drain_timeout: %ds, outbox: [{table: outbox}]}]\nsink: {%s: {url: '%s'}}",
			source, 60+n, s.name, s.url()))
	}
	configure(0)
	s.Do(0, "init")
	s.listen()
	load, bridge := s.Load(site.InsertOutbox, 100), s.Run()
	for n := 1; n <= *reloads; n++ {
		publishes(s, bridge)
		configure(n)
		bridge.Signal(syscall.SIGHUP)
		site.Await(s.T, "the reload", func() error {
			if got := strings.Count(bridge.Output(), "the bridge starts again with the new configuration"); got != n {
				return fmt.Errorf("got %d, want %d", got, n)
			}
			return nil
		})
	}
	for range *pauses {
		publishes(s, bridge)
		s.Do(0, "pause", "paused: no walferry publishes")
		before := len(s.received())
		bridge.AwaitState("paused")
		s.AwaitQuery("true", "SELECT count(*) > $1::int + 50 FROM outbox", s.Query("SELECT count(*) FROM outbox"))
		if got := len(s.received()); got != before {
			s.T.Fatalf("got %d events during a pause", got-before)
		}
		s.Do(0, "resume", "resumed")
	}
	publishes(s, bridge)
	proof := load.Prove(s.bodies)
	status := bridge.Status()
	// JetStream would hide an event that is sent twice, but the bridge counts it.
	if sent := int(status["events"].(float64)); len(proof.Duplicated) > 0 || sent > proof.Committed {
		s.T.Errorf("%d events were sent: %v", sent, proof)
	}
	if got := int(status["sessions"].(float64)); got <= *reloads+*pauses {
		s.T.Errorf("got %d sessions after %d reloads and %d pauses", got, *reloads, *pauses)
	}
	bridge.Stop()
}
