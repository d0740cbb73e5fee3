package sqs

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestAnyEventArrivesUnchangedOrIsPoison(t *testing.T) {
	withBoth(t, func(s shop) {
		s.writeOddRows()
		s.Run()
		for _, e := range s.awaitEvents(oddRows) {
			s.checkOddRow(e.Headers["id"], e.Key, e.Value)
			for n := 1; n <= 20 && string(e.Value) == "headers"; n++ {
				if got, want := e.Headers[fmt.Sprint("AWS.h ", n)], fmt.Sprint("ü&=", n); got != want {
					s.T.Errorf("header %d: got %q, want %q", n, got, want)
				}
			}
		}
		s.awaitLetters("1 too_large")
		s.Do(0, "dlq list", "allows 1048576")
	})
}

func TestConsumersGetPlainAttributes(t *testing.T) {
	withBoth(t, func(s shop) {
		s.SetUp(site.Keys{Table: "headers: {eventType: type, 'not legal': type}"})
		s.Write("a1")
		s.Run()
		s.CaughtUp()
		s.Do(0, "replay --from-table --in-place")
		for _, e := range s.awaitEvents(2) {
			got := e.Message.MessageAttributes
			if got["walferry-id"].StringValue != s.IDOf("a1") || got["eventType"].StringValue != s.Query("SELECT type FROM outbox") {
				s.T.Errorf("got %v, want the id and the type", got)
			}
		}
	})
}

// The proxy fails the test if a batch is too long, or has a key twice.
func TestABacklogGoesInFullBatchesOfDifferentKeys(t *testing.T) {
	s := newShop(t, site.WAL)
	s.Options = ", concurrency: 1"
	s.SetUp()
	var full atomic.Int64
	s.SetScript(func(r queues.Request) queues.Fault {
		full.Add(int64(len(r.Entries) / 10))
		return queues.Fault{}
	})
	s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', n / 2 % 50, 'placed', to_json(repeat('x', CASE WHEN n > 200 THEN 300000 ELSE 1 END)) FROM generate_series(1, 208) n`)
	s.Run()
	s.awaitEvents(208)
	if got := full.Load(); got < 15 {
		t.Errorf("got %d full batches for 200 small events, want most of 20", got)
	}
}

func TestOneKeyFillsBatchesWithoutFIFO(t *testing.T) {
	t.Parallel()
	for _, k := range []kind{standardQueue, standardTopic} {
		t.Run(k.sink, func(t *testing.T) {
			s := k.newShop(t, site.WAL)
			s.SetUp(letters)
			var requests atomic.Int64
			s.SetScript(func(queues.Request) queues.Fault {
				requests.Add(1)
				return queues.Fault{}
			})
			s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'a', 'placed', to_json(n) FROM generate_series(1, 600) n`)
			s.Run()
			for _, e := range s.awaitEvents(600) {
				if string(e.Key) != "a" {
					t.Fatalf("got the key %q, want a", e.Key)
				}
			}
			t.Logf("%d requests for 600 events", requests.Load())
			if requests.Load() > 150 {
				t.Error("want mostly full batches")
			}
		})
	}
}

func TestAStandardQueueStillParksKeys(t *testing.T) {
	s := standardQueue.newShop(t, site.WAL)
	s.SetUp(site.Keys{Table: "on_poison: dead_letter, park_keys: true, order_column: n"})
	s.failEntries("InvalidMessageContents", "a2")
	s.Write("a1", "a2", "a3", "a4", "b1")
	s.Run()
	s.awaitLetters("2 parked, 1 refused")
	s.Expect("a1 b1")
}

func TestOnlyWhatACrashRepeatsIsDroppedAsADuplicate(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp()
	s.failAll(queues.Fault{LoseAnswer: true})
	s.Write("a1", "a1", "b1") // equal payloads are different events
	bridge := s.Run()
	s.awaitEvents(1)
	bridge.Kill()
	s.SetScript(nil)
	s.Run()
	s.CaughtUp()
	s.Expect("a1 a1 b1")

	s.Do(1, "replay --from-table", `no queue of sink.sqs asks for topics that begin with "replay."`, "--in-place")
	s.Do(0, "replay --from-table --in-place")
	s.Do(0, "replay --from-table --in-place")
	s.Expect("a1 a1 b1 a1 a1 b1 a1 a1 b1")
}

// A lost slot is recovered within the five minutes, into a queue that has had the same rows.
func TestARepairIsNotDroppedAsADuplicate(t *testing.T) {
	s := newShop(t, site.WAL)
	s.SetUp()
	s.failAll(queues.Fault{LoseAnswer: true})
	s.Write("a1")
	bridge := s.Run()
	s.Expect("a1")
	bridge.Kill()
	s.SetScript(nil)
	s.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = $1", s.Name)
	s.Exec("SELECT pg_drop_replication_slot($1)", s.Name)
	s.Do(0, "repair --yes --backfill")
	s.Expect("a1 a1")
}

func TestAnEventGoesToTheFirstQueueThatTakesItsTopic(t *testing.T) {
	s := newShop(t, site.WAL)
	replays := brokers.NewQueue(t, s.Name+"-replays.fifo")
	s.Broker = configured{s.Queue, fmt.Sprintf("sqs: [{url: '%s', topics: 'replay.*'}, {url: '%s', topics: '*.order'}]", replays.URL, s.URL)}
	s.SetUp(letters)
	s.Write("a1")
	s.Run()
	s.CaughtUp()
	s.Do(0, "replay --from-table")
	if got := replays.Messages(); len(got) != 1 || got[0].Topic != "replay."+s.Topic() || len(s.Events()) != 1 {
		t.Errorf("got %v as a replay and %v live, want one event in each queue", got, s.Messages())
	}
	s.Do(0, "doctor", "no queue takes all of "+s.Name+".*")
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('invoice', 'b', 'sent', '1')")
	s.awaitLetters("1 unroutable")
}

// configured is a broker with another section sink.
type configured struct {
	site.Broker
	yaml string
}

func (c configured) Keys() site.Keys { return site.Keys{Sink: c.yaml} }

func TestAnEventThatIsTooLargeOnlyInBase64BecomesAClaimCheck(t *testing.T) {
	s := newShop(t, site.WAL)
	s.Exec(`CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order', aggregateid text DEFAULT 'k', type text, payload bytea)`)
	s.SetUp(site.Keys{Table: "on_poison_kind: {too_large: claim_check}"})
	s.Exec(`INSERT INTO outbox (payload) VALUES (decode(repeat('ff', 800 * 1024), 'hex'))`)
	s.Run()
	if e := s.awaitEvents(1)[0]; e.Headers["walferry-claim-check"] != "true" || !strings.Contains(string(e.Value), `"outbox"`) {
		t.Errorf("got %v and %.100q, want a reference", e.Headers, e.Value)
	}
}

func TestAReplayNamesTheTopicThatHasNoQueue(t *testing.T) {
	s := newShop(t, site.WAL)
	s.Options = ", topics: ['*', 'replay.*.order']"
	s.SetUp()
	s.Write("a1", "a2", "a3")
	s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('invoice', 'a', 't', '"a4"')`)
	s.Run()
	s.CaughtUp()
	s.AwaitDo(0, "find "+s.IDOf("a4"), ": delivered")
	for _, command := range []string{"replay --key a --dry-run", "replay --key a"} {
		s.Do(1, command, "no queue of sink.sqs asks for the topic", `.invoice"`, "--topic")
	}
	s.Do(0, "replay --key a --topic "+s.Topic(), "3 rows")
}
