package repair

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const exitUnsent = 68

// service has a file of its own, and a table whose ids are counted from 1. All of its events have one key.
type service struct {
	*site.Deployment
	keys   site.Keys
	bridge *site.Process
}

func newService(t *testing.T, source site.Source, audit bool) *service {
	at := site.New(t)
	s := &service{
		Deployment: &site.Deployment{Site: at, Source: source},
		keys:       site.Keys{Database: fmt.Sprint("audit: ", audit), Table: "time_column: at"},
	}
	s.Exec(`CREATE TABLE outbox (id bigserial PRIMARY KEY, aggregatetype text NOT NULL DEFAULT 'order', aggregateid text NOT NULL DEFAULT 'k', type text,
			payload json, at timestamptz DEFAULT '2020-01-01', status text NOT NULL DEFAULT 'pending') PARTITION BY RANGE (id);
		CREATE TABLE part PARTITION OF outbox FOR VALUES FROM (1) TO (100)`)
	return s
}

// publishTo writes the service's file.
func (s *service) publishTo(topic string) {
	s.Broker = brokers.KafkaTopic(s.Site, strings.Replace(topic, "{aggregatetype}", "order", 1))
	s.Use(s.keys)
	text, err := os.ReadFile(s.Path)
	s.Check(err)
	s.Check(os.WriteFile(s.Path, []byte(strings.Replace(string(text), s.Name+".{aggregatetype}", topic, 1)), 0o600))
}

// start publishes an event for each text.
func (s *service) start(topic string, texts ...string) {
	s.publishTo(topic)
	s.Do(0, "init")
	s.bridge = s.Run()
	s.bridge.AwaitState("streaming")
	for _, text := range texts {
		s.Exec("INSERT INTO outbox (payload) VALUES (to_json($1::text))", text)
	}
	site.Await(s.T, "the events", func() error {
		if got := s.texts(); !slices.Contains(got, texts[len(texts)-1]) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

func (s *service) texts() (all []string) {
	for _, m := range s.Broker.Messages() {
		all = append(all, m.Text())
	}
	return all
}

func (s *service) expect(want string) {
	s.T.Helper()
	if got := strings.Join(s.texts(), " "); got != want {
		s.T.Fatalf("the topic has %q, want %q", got, want)
	}
}

func (s *service) deleteTopic(topic string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(site.Kafka(s.T)...))
	s.Check(err)
	defer client.Close()
	_, err = kadm.NewClient(client).DeleteTopic(s.T.Context(), topic)
	s.Check(err)
	site.Await(s.T, "the topic to be deleted", func() error {
		if got := s.texts(); got != nil {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}

func TestAnotherServicesRecordProvesNoRow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		source site.Source
		audit  bool
	}{
		"wal":               {site.WAL, false},
		"marks, with audit": {site.Marking, true}, // the table has updates, but the audit knows that no row has changed
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := newService(t, c.source, c.audit)
			second := newService(t, c.source, c.audit)
			topic := first.Topic()
			first.start(topic, "a1", "a2", "a3")
			second.start(topic, "b1", "b2", "b3")
			first.Do(0, "reconcile", "tables and topics agree")

			first.deleteTopic(topic)
			second.AwaitDo(0, "repair --yes", "published 3 rows")
			first.Do(0, "repair --yes", "published 3 rows", "another producer's")
			first.expect("b1 b2 b3 a1 a2 a3")
			first.Do(0, "reconcile", "tables and topics agree")
			second.Do(0, "reconcile", "tables and topics agree")
		})
	}
}

// loseSlot stops the bridge, and drops its slot.
func (s *service) loseSlot() {
	s.bridge.Stop()
	s.AwaitQuery("false", "SELECT active::text FROM pg_replication_slots WHERE slot_name = $1", s.Name)
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
}

// The file of the first service gets a topic that has only the records of the second.
func TestAnotherServicesRecordMisleadsNoOtherCommand(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(s *service, topic string){
		"find": func(s *service, topic string) {
			s.publishTo(topic)
			s.AwaitDo(1, "find 1 --all", "the broker has no record of it")
		},
		"a candidate of a recovery": func(s *service, topic string) {
			s.AwaitDo(0, "checkpoint save before")
			s.Exec(`INSERT INTO outbox (payload) VALUES ('"a2"')`)
			s.CaughtUp()
			s.loseSlot()
			s.Do(0, "recover") // it records the delivery of both rows
			s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
			s.publishTo(topic)
			s.Do(0, "recover --from before")
			if got := s.texts(); !slices.Contains(got, "a2") {
				s.T.Errorf("the topic has %q, and lacks a2", got)
			}
		},
		"the last row that a checkpoint covers": func(s *service, topic string) {
			s.loseSlot()
			s.Do(0, "recover")
			s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
			s.publishTo(topic)
			s.Do(0, "recover", "does not have it")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := newService(t, site.WAL, false)
			second := newService(t, site.WAL, false)
			second.start(second.Topic(), "b1", "b2")
			first.start(first.Topic(), "a1")
			first.CaughtUp()
			test(first, second.Topic())
		})
	}
}

func TestAnUpdatedRowWithACountedIDIsNotSentAgain(t *testing.T) {
	t.Parallel()
	for _, audit := range []bool{false, true} {
		t.Run(fmt.Sprint("audit ", audit), func(t *testing.T) {
			t.Parallel()
			s := newService(t, site.WAL, audit)
			other := newService(t, site.WAL, false)
			other.start(s.Topic(), "b1", "b2")
			s.start(s.Topic(), "a1", "a2")

			// A session that has just reported its counts keeps the next ones for 10 s.
			conn := s.Connect()
			for _, sql := range []string{"SELECT count(*), pg_stat_force_next_flush() FROM outbox", `UPDATE outbox SET payload = '"erased"' WHERE id = 1`} {
				_, err := conn.Exec(t.Context(), sql)
				s.Check(err)
			}
			s.Do(0, "repair --yes", "no row is missing", "1 record differs from its row")
			s.expect("b1 b2 a1 a2")
			if audit {
				s.Do(0, "reconcile", "1 row was updated")
			} else {
				s.Do(exitUnsent, "reconcile", "1 record differs from its row in: value")
			}
		})
	}
}

func TestAUUIDInATextColumnIsNobodyElses(t *testing.T) {
	t.Parallel()
	at := site.New(t)
	d := &site.Deployment{Site: at, Source: site.WAL, Broker: brokers.JetStream(at)}
	d.Exec("CREATE TABLE outbox (id text DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload json)")
	d.SetUp()
	d.Run()
	d.Write("a1")
	d.Expect("a1")
	d.Use(site.Keys{Table: "format: envelope"})
	d.Do(0, "repair --yes", "no row is missing", "1 record differs from its row")
}

func TestADryRunExitsAsTheRepairWould(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		keys string
		row  string // is attached, so the slot does not send it
		code int
	}{
		"a missing row":               {"", "(100, 'order')", 0},
		"a row that is poison":        {"", "(100, 'no topic!')", exitUnsent},
		"a row that will be a letter": {", on_poison: dead_letter", "(100, 'no topic!')", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t, site.WAL, false)
			s.keys.Table += c.keys
			s.start(s.Name+".{aggregatetype}", "a1")
			s.Exec(`CREATE TABLE late (LIKE outbox INCLUDING ALL); INSERT INTO late (id, aggregatetype) VALUES ` + c.row + `;
				ALTER TABLE outbox ATTACH PARTITION late FOR VALUES FROM (100) TO (200)`)
			s.Do(c.code, "repair --dry-run")
			s.Do(c.code, "repair --yes")
		})
	}
}

// Row 2 is never sent. Its period is changed, so the other service's record counts as its own.
func TestADryRunForeseesAnAlarmThatStays(t *testing.T) {
	t.Parallel()
	s := newService(t, site.Marking, true)
	other := newService(t, site.WAL, false)
	other.start(s.Topic(), "b1", "b2")
	s.start(s.Topic(), "a1")
	s.AwaitQuery("sent", "SELECT status FROM outbox")
	s.Exec(`UPDATE outbox SET payload = '"erased"'`)
	s.AwaitDo(0, "audit --json", `"changed_rows": 1`)
	s.Exec(`INSERT INTO outbox (payload, status) VALUES ('"a2"', 'sent'); UPDATE outbox SET payload = NULL WHERE id = 1`)
	s.AwaitDo(exitUnsent, "audit", "1 unsent row")
	s.Do(exitUnsent, "repair --dry-run", "1 row would stay in the audit's alarm")
	s.Do(exitUnsent, "repair --yes", "the audit still has an alarm")
}

func TestSettledRowsInAFormerFormatOutlastALostSlot(t *testing.T) {
	t.Parallel()
	s := newService(t, site.WAL, false)
	s.start(s.Topic(), "a1", "a2")
	s.CaughtUp()
	s.bridge.Stop()
	s.keys.Table += ", format: envelope"
	s.publishTo(s.Topic())
	s.bridge = s.Run()
	s.bridge.AwaitState("streaming")
	s.Do(0, "repair --dry-run", "2 rows will be published, of which 2 may be repeats")
	s.Do(0, "settle --assume-delivered")

	s.loseSlot()
	s.Do(0, "repair --yes")
	s.Run().AwaitState("streaming")
	s.Do(0, "repair --yes")
	s.expect("a1 a2")
}
