package brokers

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const orders = "outbox.event.order"

// The exit codes of docs/operate.md.
const (
	exitGap    = 67
	exitConfig = 78
)

func TestFromConfigNewToDrop(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		s.Do(0, "config new --dsn "+s.DSN+" --sink "+s.name+" --url "+s.url())
		text, err := os.ReadFile(s.Path)
		s.Check(err)
		withoutAdmin, _, _ := strings.Cut(string(text), "admin:")
		s.Configure(strings.Replace(withoutAdmin, "slot: walferry", "slot: $NAME", 1))
		s.Do(0, "config validate")
		s.Do(1, "doctor", "walferry init")
		s.Do(0, "init")
		s.Do(0, "init")
		s.listen()
		s.Do(0, "doctor")

		leader := s.Run()
		leader.AwaitState("streaming")
		standby := s.Run()
		standby.AwaitState("standby")
		s.Do(0, "checkpoint save start")
		s.write("a1", "b1", "a2")
		s.mustHave(orders, "a1 b1 a2")
		s.status(leader)
		leader.Stop()
		standby.AwaitState("streaming")
		s.write("a3")
		s.CaughtUp()
		s.mustHave(orders, "a1 b1 a2 a3")

		s.Do(0, "replay --from start", "4 to replay."+orders)
		s.mustHave("replay."+orders, "a1 b1 a2 a3")
		s.Do(0, "replay --from start --in-place --to broker")
		s.Do(0, "replay --from-table --in-place")
		s.mustHave(orders, strings.Repeat("a1 b1 a2 a3 ", 3))

		for _, command := range []string{"shadow", "dlq list billing", "dlq replay billing --group billing"} {
			s.Do(exitConfig, command)
		}
		if s.readable {
			s.Do(0, "reconcile")
		} else {
			s.Do(exitConfig, "reconcile", "reads events back")
		}
		s.pruneUntil("0")
		standby.Stop()
		s.Do(0, "drop --yes --tables")
		s.Do(0, "init")
	})
}

// status runs `walferry status`, which asks that bridge.
func (s *scene) status(bridge *site.Process) {
	s.Env = []string{"SITE_ADMIN=" + bridge.Admin}
	s.Do(0, "status", "streaming")
	s.Env = nil
}

// pruneUntil prunes until the table has that many rows. A transaction of another test may hide the newest rows from it.
func (s *scene) pruneUntil(want string) {
	site.Await(s.T, "prune", func() error {
		said := s.Do(0, "prune --keep 1ms")
		if got := s.Query("SELECT count(*) FROM outbox"); got != want {
			return fmt.Errorf("it has left %s rows, want %s: %s", got, want, said)
		}
		return nil
	})
}

func TestDeadLetters(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		s.setUp("", "max_record: 1KiB")
		s.write("a1", "b1!", "a2")
		bridge := s.Run()
		bridge.AwaitState("failed")
		s.mustHave(orders, "a1")
		var position string
		site.Await(s.T, "the note of the halt", func() error {
			shown := s.Do(0, "dlq show")
			if position = regexp.MustCompile(`\d+/\d+/[0-9A-F]+/[0-9A-F]+/\d+`).FindString(shown); position == "" {
				return fmt.Errorf("got %s", shown)
			}
			return nil
		})
		s.Do(0, "dlq add "+position)
		s.mustHave(orders, "a1 a2")
		bridge.Stop()

		s.configure("on_poison: dead_letter, park_keys: true", "max_record: 1KiB")
		bridge = s.Run()
		s.write("c1!", "c2", "a3")
		s.CaughtUp()
		s.mustHave(orders, "a1 a2 a3")
		s.Do(0, "dlq list", ": 3\n")
		s.pruneUntil("3")
		bridge.Stop()

		s.configure("on_poison: dead_letter, park_keys: true", "")
		s.Run().AwaitState("streaming")
		s.Do(0, "dlq retry")
		s.write("c3")
		s.mustHave(orders, "a1 a2 a3 b1! c1! c2 c3")
		s.Do(0, "dlq list", ": 0\n")
		s.pruneUntil("0")
	})
}

func TestALostSlotIsRecovered(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		s.setUp("order_column: id", "")
		bridge := s.Run()
		s.write("a1", "b1")
		s.CaughtUp()
		bridge.Stop()
		s.write("a2", "c1", "a3")
		s.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", s.Name)
		s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
		s.Do(exitGap, "run", "walferry recover")
		if said := s.Do(0, "recover", "the first is"); strings.Contains(said, "partition") {
			s.T.Errorf("recover names a partition, which the broker does not have:\n%s", said)
		}
		s.Run()
		s.write("a4")
		s.CaughtUp()
		var first []string
		seen := map[string]bool{}
		for _, m := range s.received() {
			if seen[m.id] && s.readable {
				s.T.Errorf("%s was sent again", m.body)
			}
			if !seen[m.id] && m.body[1] == 'a' {
				first = append(first, string(m.body[1:3]))
			}
			seen[m.id] = true
		}
		if len(seen) != 6 || strings.Join(first, " ") != "a1 a2 a3 a4" {
			s.T.Errorf("got %d events, and for the key a %s", len(seen), first)
		}
		s.pruneUntil("0")
	})
}

func TestWhatABrokerCannotDoIsRefused(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		s.configure("columns: {partition: shard}", "")
		s.Do(exitConfig, "config validate", "has no partitions")
		s.configure("", "max_record: 1B")
		s.Do(exitConfig, "config validate", "sink.max_record must be")
		s.configure("", "}\ndelivery: exactly_once\ncheckpoint: {topic: t")
		s.Do(exitConfig, "config validate", "cannot commit events and checkpoints together", "has no such topic")
	})
}

func TestAChangeOfTheBrokerKeepsTheSlot(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		s.Configure("databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox}]}]\nsink: {file: events}")
		s.Do(0, "init")
		bridge := s.Run()
		s.write("a1")
		s.CaughtUp()
		bridge.Stop()
		s.write("a2")

		s.configure("", "")
		s.Do(1, "init", "--adopt-slot")
		bridge = s.Run("--adopt-slot")
		bridge.AwaitOutput("streaming")
		s.Do(0, "init")
		s.listen()
		s.mustHave(orders, "a2")
		s.Do(0, "replay --from-table --in-place")
		s.mustHave(orders, "a2 a1 a2")
	})
}

func TestAReplayDoesNotPassAHalt(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		s.setUp("order_column: id", "max_record: 1KiB")
		s.write("a1!", "a2", "b1")
		bridge := s.Run()
		bridge.AwaitState("failed")
		s.Do(0, "replay --from-table --in-place", "1 events are left to the bridge")
		s.mustHave(orders, "b1")
		bridge.Kill()
		s.configure("order_column: id", "")
		s.Run()
		s.mustHave(orders, "b1 a1! a2 b1")
	})
}
