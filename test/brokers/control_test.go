package brokers

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestPauseReloadFindAndTail(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		const topic = "outbox.event.order"
		idOf := func(text string) string {
			return s.Query("SELECT id FROM outbox WHERE payload::text = $1", `"`+text+`"`)
		}
		s.setUp("", "")
		bridge := s.Run()
		s.write("a1")
		s.mustHave(topic, "a1")
		tail := s.Start("tail", "--key", "a", "--count", "2")
		tail.AwaitOutput("following")

		s.Do(0, "pause", "paused")
		bridge.AwaitState("paused")
		s.write("b1", "a2")
		s.Do(0, "find "+idOf("a2"), ": waiting", "is paused")
		s.mustHave(topic, "a1")
		s.Do(0, "resume")
		s.mustHave(topic, "a1 a2 b1")

		s.configure("headers: {kind: type}", "")
		bridge.Signal(syscall.SIGHUP)
		bridge.AwaitOutput("the configuration is reloaded")
		s.write("a3")
		s.mustHave(topic, "a1 a2 a3 b1")
		if tail.Exit(0, `key=a "a2"`, `key=a "a3"`); strings.Contains(tail.Stdout(), `"a1"`) {
			s.T.Errorf("tail shows an old event: %s", tail.Stdout())
		}

		id, place := idOf("a3"), "cannot be read back"
		if s.readable {
			place = "topic " + topic + ", partition 0, offset 4"
		}
		if s.name == "nats" {
			place = "topic " + topic + ", sequence 4"
		}
		s.CaughtUp()
		site.Await(s.T, "a delivered event", func() error { // a transaction of another test may hold the proof back
			if said := s.Do(0, "find "+id); !strings.Contains(said, ": delivered") || !strings.Contains(said, place) {
				return fmt.Errorf("got %s, want %s", said, place)
			}
			return nil
		})
		s.Exec("DELETE FROM outbox")
		if s.readable {
			s.Do(0, "find "+id, place)
		} else {
			s.Do(1, "find "+id, ": unknown", place)
		}
		bridge.Stop()
	})
}

func TestTheEnvironmentChoosesTheBroker(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		s.Env = []string{"WALFERRY_DSN=" + s.DSN, "WALFERRY_BROKERS=" + s.url()}
		s.Bare("config", "validate").Exit(0, "the environment is valid")
	})
}
