package repair

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var printedReplay = regexp.MustCompile("if your services delete rows[a-z ]*: `walferry (replay --from \\S+ --until [^`]+)`")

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

func TestARestoreFromACopyOfTheFiles(t *testing.T) {
	t.Parallel()
	const filler = "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 2000000))"
	s := newShop(t, brokers.JetStream)
	s.keys.Database = "retain: {max_bytes: 1GiB}"
	whileStopped := func(script string) {
		s.stop()
		s.Check(s.pg.Stop("fast"))
		s.Check(exec.CommandContext(t.Context(), "sh", "-c", script, "sh", s.pg.DataDir()).Run())
		s.Check(s.pg.Start(t.Context()))
	}
	publish := func(text string) {
		s.Exec(filler)
		s.Write(text)
		s.await(text)
		s.CaughtUp()
	}
	s.start()
	s.Do(0, "checkpoint save past")
	publish("a2")
	whileStopped(`cp -a "$1" "$1.copy"`)
	s.stream()
	publish("b1")
	s.Do(0, "checkpoint save future")
	whileStopped(`mv "$1" "$1.lost" && mv "$1.copy" "$1"`)
	s.Write("c1")
	s.Do(67, "repair --yes", "the server's WAL ends at", "run --accept-gap", "events after")
	s.stream("--accept-gap")
	s.await("c1")
	early := s.Do(0, "repair --dry-run", "has discarded the WAL from")
	publish("c2")
	publish("c3") // the WAL is now longer than before the restore
	late := s.Do(0, "repair --yes", "has discarded the WAL from", "closed gap-")
	if replay := printedReplay.FindString(early + late); replay != "" {
		t.Errorf("got the advice %s, although nothing was skipped", replay)
	}

	const warning = "as after a restore"
	s.Do(0, "replay --in-place --dry-run --from future", warning)
	s.Do(0, "replay --to stdout --from future --from-table", s.IDOf("c1"), s.IDOf("c2"), s.IDOf("c3"))
	s.Do(0, "checkpoint save present")
	for name, want := range map[string]string{"past": "4 events", "present": "0 events"} {
		if said := s.Do(0, "replay --in-place --dry-run --from "+name, want); strings.Contains(said, warning) {
			t.Errorf("got a warning for a valid checkpoint: %s", said)
		}
	}
}

func TestTheGapOfAnInvalidatedSlotCanBeAccepted(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Webhook)
	s.keys.Database = "retain: {max_bytes: 1GiB}"
	s.start()
	s.stop()
	s.Check(s.pg.SetConf(t.Context(), map[string]string{"max_slot_wal_keep_size": "0"}))
	for _, text := range []string{"b1", "b2", "b3"} {
		s.Write(text)
		s.Exec("SELECT pg_switch_wal()")
		s.Exec("CHECKPOINT")
	}
	s.AwaitQuery("lost", "SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1", s.Name)
	s.Check(s.pg.SetConf(t.Context(), map[string]string{"max_slot_wal_keep_size": "-1"}))
	s.Do(66, "init --accept-gap")
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	s.acceptGap()
	gap := s.openGap()
	s.Do(0, "repair --yes", "closed gap-")
	s.await("b1 b2 b3")
	s.stop()
	s.Do(1, "recover --from "+gap, gap) // the name might be mistyped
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
			said := s.Do(1, "settle --assume-delivered --gap "+s.openGap(), "stays open", "public.other")
			if strings.Contains(said, "count as delivered") {
				s.T.Errorf("settle has failed after it has settled the rows:\n%s", said)
			}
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

func TestStatusShowsAnOpenGap(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Webhook)
	s.loseSlot()
	s.Do(0, "init --accept-gap")
	s.stream()
	gap := s.openGap()
	s.Do(0, "status", gap, "`walferry repair`")
	doctor := s.Start("doctor")
	doctor.AwaitOutput(gap)
	s.Do(0, "repair --yes")
	s.await("b1")
	if got := s.Do(0, "status"); strings.Contains(got, gap) {
		t.Errorf("status shows a closed gap: %s", got)
	}
}

func TestARepairNamesLogicalMessagesOnlyIfTheyWereEvents(t *testing.T) {
	t.Parallel()
	for earlier, want := range map[string]string{
		"":                           "cannot publish deleted rows, because",
		"messages: {prefix: outbox}": "cannot publish deleted rows and logical messages",
	} {
		s := newShop(t, brokers.Webhook)
		s.keys.Database = earlier
		s.loseSlot()
		s.keys.Database = ""
		s.configure()
		s.Do(0, "repair --yes", want)
	}
}
