package services

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume"
	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/site"
)

// serialRows have text outside ASCII, blanks, no key, no payload, and a payload of more than 16 KiB.
const serialRows, serialRowCount = `INSERT INTO outbox (aggregateid, type, payload) VALUES
	(' müller 100% ', 'Geändert', '{"b":  1.0, "a": "<ü>"}'),
	(NULL, 'Keyless', '{}'),
	('42', 'Deleted', NULL),
	('43', 'Large', to_json(repeat('x', 20000)))`, 4

// newSerialOutbox returns a database, and the sources for [database.init]. The envelope has a time, which differs in a duplicate.
func newSerialOutbox(t *testing.T, topic string) (db *database, sources string) {
	db = newDatabase(t, newest, "")
	db.exec("CREATE TABLE outbox (id bigserial PRIMARY KEY, aggregatetype text DEFAULT 'order', aggregateid text, type text, payload json)")
	return db, "outbox: [{table: outbox, format: envelope, allow_null_key: true, on_poison: dead_letter, topic: " + topic + "}]"
}

// runCommand runs walferry with the sources of [database.init].
func runCommand(t *testing.T, db *database, sources string, args ...string) {
	t.Helper()
	brokers, err := kafka()
	must(t, err)
	cmd := exec.Command(site.Binary(t), append(args, "-c", "-")...)
	cmd.Stdin = strings.NewReader(fmt.Sprintf(
		"{databases: [{name: %s, dsn: '%s', slot: %[1]s, publication: walferry, %[3]s}], kafka: {brokers: '%s', topics: {partitions: 1}}}",
		db.name, db.dsn, strings.ReplaceAll(sources, "$", db.name), brokers))
	if p := site.Launch(t, cmd, io.Discard); p.Wait() != 0 {
		t.Fatal(p.Output())
	}
}

// eachKeyTwice checks that each of serialRows has come twice, with the same inbox key.
func eachKeyTwice(t *testing.T, keys []string) {
	t.Helper()
	slices.Sort(keys)
	equal(t, "deliveries", len(keys), 2*serialRowCount)
	for i := 0; i+1 < len(keys); i += 2 {
		equal(t, keys[i]+" has its ID and a hash", strings.HasPrefix(keys[i], fmt.Sprint(i/2+1, "#h")), true)
		equal(t, "the key of the duplicate", keys[i+1], keys[i])
	}
}

// One bridge reads the WAL, and the large row becomes its dead letter. Its twin has lost the slot, and reads the table.
func TestInboxKeyAfterARetryAndARepair(t *testing.T) {
	t.Parallel()
	db, sources := newSerialOutbox(t, "$")
	twin := *db
	twin.name += "t"
	bridge := db.init(sources, "max_record: 16KiB")
	twin.init(sources)
	db.exec("SELECT pg_drop_replication_slot($1)", twin.name)
	db.exec(serialRows)
	bridge.publish()
	equal(t, "records before the retry", len(db.records(db.name)), serialRowCount-1)
	runCommand(t, db, sources, "dlq", "retry")
	runCommand(t, &twin, sources, "repair", "--backfill", "--yes")
	var keys []string
	for _, r := range append(db.records(db.name), db.records(twin.name)...) {
		keys = append(keys, consume.Message(r).InboxKey())
	}
	eachKeyTwice(t, keys)
}

// attempts has the inbox key of each call of a handler, which fails until an event is forwarded.
type attempts chan string

func (a attempts) handle(_ context.Context, m event.Message) error {
	a <- m.InboxKey()
	if m.Headers[subscribe.HeaderGroup] == "" {
		return errors.New("a bug")
	}
	return nil
}

func (a attempts) check(t *testing.T) {
	t.Helper()
	eventually(t, "all have come again", func() bool { return len(a) == cap(a) })
	var keys []string
	for range cap(a) {
		keys = append(keys, <-a)
	}
	eachKeyTwice(t, keys)
}

// On JetStream, the dead letter of the large row lacks its value.
func TestInboxKeyOfAReplayedDeadLetter(t *testing.T) {
	onCarriers(t, func(s *subscription) {
		if q, ok := s.carrier.(interface{ keepLetters(limit int) }); ok {
			q.keepLetters(-1)
		}
		at := s.address()
		db, sources := newSerialOutbox(s.t, at.Topic)
		sink := fmt.Sprintf("sink: {%s: {url: '%s'}}, state: {store: postgres}", at.Broker, at.URL)
		if at.Broker == "kafka" {
			sink = "kafka: {brokers: '" + at.URL + "'}"
		}
		bridge := db.initWith(sources, sink)
		calls := make(attempts, 2*serialRowCount)
		var letters atomic.Int64
		s.start(subscribe.Config{Attempts: 1, Hooks: countDeadLetters(&letters)}, calls.handle).awaitReady(true)
		db.exec(serialRows)
		bridge.publish()
		eventually(s.t, "all are dead letters", func() bool { return letters.Load() == serialRowCount })
		s.replay(0, fmt.Sprintf(": %d sent", serialRowCount))
		calls.check(s.t)
	})
}

func TestInboxKeyInARetryTopic(t *testing.T) {
	t.Parallel()
	s := newStream(t, 1)
	s.create(s.name+".retry.1", 1, nil)
	db, sources := newSerialOutbox(t, s.name)
	bridge := db.init(sources)
	db.exec(serialRows)
	bridge.publish()
	calls := make(attempts, 2*serialRowCount)
	cfg := consume.Config{RetryDelays: []time.Duration{time.Millisecond}, DeadLetters: s.name + ".dead"}
	member := s.start(cfg, func(ctx context.Context, r *kgo.Record) error { return calls.handle(ctx, consume.Message(r)) })
	calls.check(t)
	member.stop(t)
}
