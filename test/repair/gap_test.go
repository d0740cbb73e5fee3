package repair

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var printedReplay = regexp.MustCompile("`walferry (replay --from-lsn \\S+ --to-lsn [^`]+)`")

func (s *shop) openGap() string {
	return regexp.MustCompile(`gap-\d+-\d+`).FindString(s.Do(0, "checkpoint list"))
}

func TestARepairPrintsTheReplayOfItsGap(t *testing.T) {
	t.Parallel()
	const (
		drop    = "SELECT pg_drop_replication_slot('$NAME');"
		advance = "SELECT pg_replication_slot_advance('$NAME', pg_current_wal_lsn());"
		all     = "still has them"
		none    = "only the WAL had them"
	)
	for name, c := range map[string]struct {
		damage, command, says string
		accepted              bool
	}{
		"dropped slot":        {drop, "repair --yes", all, false},
		"kafka":               {drop, "repair --yes", all, false},
		"recover":             {drop, "recover", all, false},
		"advanced slot":       {advance, "repair --yes", all, false},
		"accepted gap":        {advance, "repair --yes", all, true},
		"lost checkpoint":     {advance + "DROP SCHEMA walferry_state CASCADE", "repair --yes --backfill", "some of them", false},
		"no retention slot":   {drop + "SELECT pg_drop_replication_slot('$NAME_retain')", "repair --yes", none, false},
		"dropped publication": {drop + "DROP PUBLICATION p", "repair --yes --backfill", none, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			broker := brokers.Webhook
			if name == "kafka" {
				broker = brokers.Kafka
			}
			s := newShop(t, broker)
			s.keys.Database = "retain: {max_bytes: 1GiB}, messages: {prefix: outbox, topic: '$NAME.{aggregatetype}'}"
			s.start()
			s.stop()
			s.Write("d1", "b1")
			s.Exec("DELETE FROM outbox WHERE aggregateid = 'd'")
			s.Exec(`SELECT pg_logical_emit_message(true, 'outbox', '{"id": "m", "aggregatetype": "order", "aggregateid": "m", "type": "placed", "payload": "m1"}')`)
			s.Exec(strings.ReplaceAll(c.damage, "$NAME", s.Name))
			if c.accepted {
				s.stream("--accept-gap")
			}
			replay := printedReplay.FindStringSubmatch(s.Do(0, c.command, c.says))
			if (replay == nil) != (c.says == none) {
				t.Fatalf("got the replay %q", replay)
			}
			if strings.Contains(s.Said(), "the database has lost") {
				t.Error("got a warning of a restore")
			}
			if replay == nil {
				return
			}
			before := s.delivered()
			s.Do(0, replay[1])
			got := s.delivered()
			repeatsOlder := c.says == all && got["a1"] != before["a1"]
			if got["d1"] != 1 || got["m1"] != 1 || repeatsOlder {
				t.Errorf("got %v after %v, want the events of the gap", got, before)
			}
		})
	}
}

func TestARepairAfterARestoreWarnsOfLostTransactions(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		source site.Source
		broker func(*site.Site) site.Broker
	}{
		"state in the broker": {site.WAL, brokers.JetStream},
		"state restored too":  {site.WAL, brokers.Webhook},
		"polling":             {site.Marking, brokers.JetStream},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, c.broker)
			s.Source = c.source
			s.start()
			s.stop()
			restored, err := s.pg.Standby(t.Context(), servers.StandbyOptions{Slot: "backup"})
			s.Check(err)
			t.Cleanup(func() { _ = restored.Close() })
			s.Check(restored.Promote(t.Context()))
			s.stream()
			s.Write("b1")
			s.await("b1")
			s.stop()
			s.addr = fmt.Sprint("127.0.0.1:", restored.Port())
			s.configure()
			s.Do(0, "repair --dry-run", "events that the database has lost")
			s.Do(0, "repair --yes", "events that the database has lost")
		})
	}
}

func (s *shop) acceptGap() {
	s.Do(0, "init --accept-gap")
	s.stream()
}

func TestARepairClosesAnAcceptedGap(t *testing.T) {
	t.Parallel()
	for name, broker := range map[string]func(*site.Site) site.Broker{
		"kafka": brokers.Kafka, "nats": brokers.JetStream, "webhook": brokers.Webhook, "sqs": brokers.SQS, "file": brokers.File,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, broker)
			s.keys.Database = "audit: true"
			s.loseSlot()
			s.acceptGap()
			s.Do(1, "prune --keep 1h", "a gap was accepted")
			if name == "file" {
				s.stop()
			}
			s.Do(0, "repair --dry-run")
			s.Do(64, "repair")
			gap := s.openGap()
			if gap == "" {
				t.Fatal("the gap is closed, although nothing was published")
			}
			if said := s.Do(0, "repair --yes"); s.openGap() != "" || strings.Contains(said, "has lost") {
				t.Fatalf("want a closed gap, and no warning of a restore:\n%s", said)
			}
			s.Do(0, "checkpoint forget "+gap, "no gap is open")
			s.await("b1")
			if s.bridge == nil {
				s.stream()
			}
			s.Do(0, "prune --keep 1h", "deleted 2 rows")
		})
	}
}

func TestAGapStaysOpen(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*shop){
		"if a row remains": func(s *shop) {
			s.keys.Sink = "max_record: 1KiB"
			s.loseSlot()
			s.Write("c1!")
			s.acceptGap()
			if s.Start("repair", "--yes").Wait() == 0 {
				s.T.Error("the repair has succeeded")
			}
		},
		"if a table is skipped": func(s *shop) {
			s.configure()
			file, err := os.ReadFile(s.Path)
			s.Check(err)
			s.Configure(strings.Replace(string(file), "outbox: [", "outbox: [{table: other, topic: $NAME.other}, ", 1))
			s.Do(0, "init")
			s.Exec(strings.Replace(site.InsertOutbox, "outbox", "other", 1), "o", `"o1"`)
			s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
			s.acceptGap()
			s.configure()
			s.Do(0, "repair --yes", "stays open", "public.other")
		},
	} {
		for kind, broker := range map[string]func(*site.Site) site.Broker{"nats": brokers.JetStream, "webhook": brokers.Webhook} {
			t.Run(name+", "+kind, func(t *testing.T) {
				t.Parallel()
				s := newShop(t, broker)
				test(s)
				s.Do(0, "checkpoint forget "+s.openGap(), "open gap")
			})
		}
	}
}

func TestAGapThatIsAcceptedDuringARepairStaysOpen(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.JetStream)
	s.missRow()
	s.duringQuestion("repair", func() {
		s.stop()
		s.Write("c1")
		s.Exec("SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())", s.Name)
		s.stream("--accept-gap")
	})
	s.Do(0, "repair --yes", "closed gap-")
	s.await("b1 c1")
}

func TestASavedCheckpointIsNoGap(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Webhook)
	s.start()
	s.Do(0, "checkpoint save gap-fix")
	s.Do(0, "prune --keep 1h")
	s.Do(64, "checkpoint save gap-20260101-120000")
	s.Do(0, "repair --yes")
	s.Do(0, "checkpoint forget gap-fix")
	if strings.Contains(s.Said(), "open gap") {
		t.Error("got a warning of an open gap")
	}
}
