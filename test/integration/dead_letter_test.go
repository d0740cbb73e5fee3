package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/recovery"
)

// deadLetters returns the world's records in the dead-letter topic, which all worlds share, those of one letter as one.
func (w *world) deadLetters() (letters []*kgo.Record) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), patience)
	defer cancel()
	topic := w.cfg.Kafka.DeadLetterTopic
	client, err := kgo.NewClient(kgo.SeedBrokers(shared.kafka...), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
	if err != nil {
		w.t.Fatal(err)
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	end, ok := ends.Lookup(topic, 0)
	if err != nil || !ok || end.Err != nil {
		w.t.Fatalf("topic %q: %v, %v", topic, err, end.Err)
	}
	for at := int64(0); at < end.Offset; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			w.t.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			at = r.Offset + 1
			part := header(r, "walferry-part")
			switch {
			case r.Attrs.IsControl(), header(r, "walferry-slot") != w.prefix:
			case part == "" || strings.HasPrefix(part, "1/"):
				letters = append(letters, r)
			default:
				last := letters[len(letters)-1]
				last.Value = append(last.Value, r.Value...)
			}
		})
	}
	return letters
}

// peeked returns the one message that holds a mark, as Postgres itself shows it from another slot.
func (w *world) peeked(slot, mark string) []byte {
	w.t.Helper()
	var data []byte
	if err := w.conn.QueryRow(w.t.Context(), `SELECT data FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL,
		'proto_version', '1', 'publication_names', 'walferry', 'messages', 'true') WHERE position($2::bytea IN data) > 0`,
		slot, []byte(mark)).Scan(&data); err != nil {
		w.t.Fatal(err)
	}
	return data
}

// What halts the bridge is shown and moved away, one event after another, and the bridge goes on: everything else
// arrives once and in order, and what was moved is what Postgres has.
func TestPoisonIsMovedOutOfTheWay(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := bareWorld(t, admin, "", func(c *config.Config) { c.Databases[0].Outbox[0].Topic = "{aggregatetype}" })
		w.exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload jsonb)")
		writer := w.prefix + "_writer"
		w.exec("CREATE ROLE " + writer)
		t.Cleanup(func() { _, _ = w.conn.Exec(context.Background(), "DROP ROLE "+writer) })
		w.setup()
		second := w.prefix + "_second"
		w.exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", second)
		defer w.dropSlot(second)
		small := "2000"
		if _, err := w.kafkaAdmin().CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": &small}, w.prefix+".small"); err != nil {
			t.Fatal(err)
		}
		path := w.configFile("")
		show := func() string {
			t.Helper()
			stdout, stderr := walferry(t, "dlq", "show", "--config", path).exit(0)
			w.mustHoldNoSecret(stdout + stderr)
			return stdout
		}
		move := func(code int, position string, says string) {
			t.Helper()
			stdout, stderr := walferry(t, "dlq", "add", "--config", path, position).exit(code)
			w.mustHoldNoSecret(stdout + stderr)
			if !strings.Contains(stdout+stderr, says) {
				t.Errorf("add says %q, want %q", stdout+stderr, says)
			}
		}
		good := func() []content {
			return w.emit("INSERT INTO outbox VALUES (gen_random_uuid()::text, '" + w.prefix + ".order', 'k', 'T', '1')" + returning)
		}
		if got := show(); !strings.Contains(got, "no event is known") {
			t.Errorf("without poison: %s", got)
		}
		var want []content
		for i, test := range []struct {
			write, where, id, reason string
			last                     bool // what lies behind it could be sent before the brokers refuse it
		}{
			{"BEGIN; SET LOCAL ROLE " + writer + "; SELECT pg_logical_emit_message(true, 'outbox', '{\"id\": secret-MARK}'); COMMIT", "logical message outbox", "", "not valid JSON", false},
			{"INSERT INTO outbox VALUES ('id-2', 'order', NULL, 'T', '\"secret-MARK\"')", "public.outbox", "id-2", "aggregateid is NULL", false},
			{"INSERT INTO outbox VALUES ('id-3', 'no topic', 'secret', 'T', '\"secret-MARK\"')", "public.outbox", "id-3", "legal topic name", false},
			{"INSERT INTO outbox VALUES ('id-4', 'order', 'secret', 'T', to_jsonb('secret-MARK' || repeat('x', 3000000)))", "public.outbox", "id-4", "max_record", false},
			{"INSERT INTO outbox VALUES ('id-5', 'PREFIX.small', 'secret', 'T', to_jsonb('secret-MARK' || 'NOISE'))", "public.outbox", "id-5", "MESSAGE_TOO_LARGE", true},
		} {
			mark := fmt.Sprintf("secret-%d", i)
			want = append(want, good()...)
			w.exec(strings.NewReplacer("secret-MARK", mark, "PREFIX", w.prefix, "NOISE", strings.ReplaceAll(noise(5000, 1), "'", "")).Replace(test.write))
			if !test.last {
				want = append(want, good()...)
			}
			w.mustHoldNoSecret(mustExit(t, 65, []string{"run", "--until-lsn", w.walEnd(), "--config", path}, "dlq show"))

			shown := show()
			position := regexp.MustCompile(`halted before event (\S+) at `).FindStringSubmatch(shown)
			if position == nil {
				t.Fatalf("show says %q", shown)
			}
			if status, _ := walferry(t, "status", "--config", path).exit(1); !strings.Contains(status, "halted before event "+position[1]+": `walferry dlq show`") {
				t.Errorf("the status does not say that it has halted:\n%s", status)
			}
			if i == 0 {
				w.awaitNoWalsender()
				if found, _ := walferry(t, "doctor", "--config", path).exit(1); !strings.Contains(found, "halted before event "+position[1]) {
					t.Errorf("the doctor does not say that it has halted:\n%s", found)
				}
			}
			for _, part := range []string{test.where, test.reason, test.id, "--database shop " + position[1]} {
				if !strings.Contains(shown, part) {
					t.Errorf("show does not say %q:\n%s", part, shown)
				}
			}
			confirmed := w.confirmed()
			move(0, position[1], "continues within seconds")
			if got := w.confirmed(); got != confirmed {
				t.Errorf("the slot went from %s to %s", confirmed, got)
			}
			if got := show(); !strings.Contains(got, "event "+position[1]+" becomes a dead letter") || strings.Contains(got, "halted") {
				t.Errorf("after it: %s", got)
			}
			if test.last {
				want = append(want, good()...)
			}
			_, stderr := walferry(t, "run", "--until-lsn", w.walEnd(), "--config", path).exit(0)
			w.mustHoldNoSecret(stderr)
			if !strings.Contains(stderr, position[1]) || !strings.Contains(stderr, "is a dead letter") {
				t.Errorf("the log does not say what became a dead letter:\n%s", stderr)
			}
			letters := w.deadLetters()
			if len(letters) != i+1 {
				t.Fatalf("%d dead letters, want %d", len(letters), i+1)
			}
			letter := letters[i]
			if original := w.peeked(second, mark); !bytes.Equal(letter.Value, original) {
				t.Errorf("the dead letter has %d bytes, not the %d of Postgres", len(letter.Value), len(original))
			}
			if string(letter.Key) != position[1] || header(letter, "walferry-position") != position[1] || header(letter, "walferry-where") != test.where ||
				header(letter, "walferry-id") != test.id || !strings.Contains(header(letter, "walferry-reason"), test.reason) {
				t.Errorf("headers %q", letter.Headers)
			}
			if columns := header(letter, "walferry-columns"); test.id != "" && columns != `["id","aggregatetype","aggregateid","type","payload"]` {
				t.Errorf("columns %s", columns)
			}
			move(1, position[1], "is past event "+position[1])
			got := w.published("order")
			if test.last { // the event before it was in flight, perhaps, and comes again
				got = slices.Compact(got)
			}
			mustEqual(t, "order", got, want)
		}
		if got := show(); !strings.Contains(got, "no event is known") {
			t.Errorf("in the end: %s", got)
		}
	})
}

// An event that can be published is not taken out of the stream.
func TestGoodEventsAreNotMoved(t *testing.T) {
	w := newWorld(t, newest(t), nil)
	path := w.configFile("")
	want := w.order("k", "1")
	w.drainAll()
	position := header(w.records()[0], "walferry-position")
	mustExit(t, 1, []string{"dlq", "add", "--config", path, position}, "is past event "+position)

	want = append(want, w.order("k", "2")...)
	// A BEGIN holds the LSN of the commit record that an event's position has.
	var commit int64
	await(t, "the slot to be free", func() error {
		return w.conn.QueryRow(t.Context(), `SELECT ('x' || encode(substr(data, 2, 8), 'hex'))::bit(64)::bigint
			FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL, 'proto_version', '1', 'publication_names', 'walferry')
			WHERE get_byte(data, 0) = ascii('B') ORDER BY lsn DESC LIMIT 1`, w.prefix).Scan(&commit)
	})
	second := regexp.MustCompile(`/1/.*`).ReplaceAllString(position, fmt.Sprintf("/1/%s/0", event.LSN(commit)))
	mustExit(t, 1, []string{"dlq", "add", "--config", path, second}, "has not halted before event "+second)

	r := w.run("")
	w.awaitCaughtUp()
	mustExit(t, 1, []string{"dlq", "add", "--config", path, second}, "is past event "+second)
	r.drain()
	w.mustPublish("order", want)
	if n := len(w.records()); n != 2 {
		t.Errorf("%d records, want 2", n)
	}
}

// mustHoldNoSecret fails if a text has data of the events that these tests write.
func (w *world) mustHoldNoSecret(text string) {
	w.t.Helper()
	if strings.Contains(text, "secret") {
		w.t.Errorf("it shows data of an event:\n%s", text)
	}
}

// An id of any size makes no dead letter too large: any role may write one. It is known again all the same.
func TestADeadLetterWithAHugeID(t *testing.T) {
	w := bareWorld(t, newest(t), "", nil)
	w.exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.setup()
	for _, write := range []string{
		`SELECT pg_logical_emit_message(true, 'outbox', '{"id": "' || repeat('i', 1100000) || '", "payload": 1}')`,
		"INSERT INTO outbox VALUES (repeat('i', 1100000), 'order', NULL, 'T', '1')",
	} {
		w.exec(write)
		w.mustStop(bridge.Poison)
		at, err := event.ParsePosition(w.positionOfPoison())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := bridge.DecideDeadLetter(t.Context(), w.wiring(), at, bridge.Scope{}); err != nil {
			t.Fatal(err)
		}
	}
	want := w.order2("a")
	w.drainAll()
	letters := w.deadLetters()
	for _, letter := range letters {
		if id := header(letter, "walferry-id"); len(id) != 1024 {
			t.Errorf("the id has %d bytes", len(id))
		}
	}
	if len(letters) != 2 {
		t.Errorf("%d dead letters, want 2", len(letters))
	}
	w.dropOwnSlot()
	if _, err := w.recovering(t.Context(), recovery.Run, nil); err != nil {
		t.Error(err) // it would halt at the row, if that were no dead letter
	}
	w.mustPublish("order", want)
}

// Thousands of events that are broken in the same way take one command, and others of the table arrive.
func TestEventsThatAreBrokenAlikeAreMovedTogether(t *testing.T) {
	for _, delivery := range []string{atLeastOnce, exactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := newWorld(t, newest(t), func(c *config.Config) { c.Delivery = delivery })
			const insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) "
			w.exec(insert + "SELECT CASE WHEN n % 10 = 0 THEN 'order' ELSE 'order/created' END, n::text, 'T', '1' FROM generate_series(1, 3000) n")
			w.exec(insert + "VALUES ('order/created', 'a', 'T', '1'), (repeat('x', 250), 'b', 'T', '1')")
			w.mustStop(bridge.Poison, "legal topic name")
			at, err := event.ParsePosition(w.positionOfPoison())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := bridge.DecideDeadLetter(t.Context(), w.wiring(), at, bridge.Scope{SameReason: true}); err != nil {
				t.Fatal(err)
			}
			w.mustStop(bridge.Poison, "characters")
			if n := len(w.deadLetters()); n != 2701 {
				t.Errorf("%d dead letters, want 2701", n)
			}
			if got := w.published("order"); len(got) != 300 || got[0].key != "10" || got[299].key != "3000" {
				t.Errorf("%d events, want 300", len(got))
			}
		})
	}
}

// awaitHalt waits until the bridge has halted before another event than the last one, and returns its position.
func (w *world) awaitHalt(last string) (position string) {
	w.t.Helper()
	await(w.t, "the bridge to halt", func() error {
		p, err := bridge.ReadPoison(w.t.Context(), w.wiring())
		if err == nil && (p.Note == nil || p.Note.Position == last) {
			err = errors.New("there is no note")
		}
		if err == nil {
			position = p.Note.Position
		}
		return err
	})
	return position
}

// A person decides while walferry runs, and it continues without a restart.
func TestAHaltedWalferryContinuesAfterADecision(t *testing.T) {
	w := bareWorld(t, newest(t), windows1252, nil)
	w.exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.setup()
	path := w.configFile("")
	c := walferry(t, "run", "--config", path)
	want := w.order2("1")
	w.exec("INSERT INTO outbox VALUES ('bad', 'no topic', 'k', 'T', 'x')")
	want = append(want, w.order2("2")...)
	moved := w.awaitHalt("")
	walferry(t, "dlq", "add", "--config", path, moved).exit(0)
	w.awaitCaughtUp()
	w.exec("INSERT INTO outbox VALUES ('unsendable', 'order', 'k', 'T', chr(129))")
	want = append(want, w.order2("3")...)
	walferry(t, "dlq", "skip", "--config", path, w.awaitHalt(moved)).exit(0)
	w.awaitCaughtUp()
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	c.exit(0)
	w.mustPublish("order", want)
	if n := len(w.deadLetters()); n != 1 {
		t.Errorf("%d dead letters, want 1", n)
	}
}

// With on_poison: dead_letter, nobody has to decide: the events after a bad one arrive once and in order.
func TestDeadLettersWithoutADecision(t *testing.T) {
	for _, delivery := range []string{atLeastOnce, exactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := bareWorld(t, newest(t), "", func(c *config.Config) {
				c.Delivery, c.Databases[0].Outbox[0].OnPoison = delivery, config.DeadLetter
			})
			w.exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
			w.setup()
			limit := "2000"
			if _, err := w.kafkaAdmin().CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": &limit}, w.prefix+".small"); err != nil {
				t.Fatal(err)
			}
			r := w.run("")
			var want []content
			for i, bad := range []string{
				"'no topic', 'k', 'T', 'x'", "'order', NULL, 'T', 'x'", "'order', 'k', 'T', repeat('x', 3000000)",
				"'small', 'k', 'T', '" + strings.ReplaceAll(noise(5000, 1), "'", "") + "'",
			} {
				want = append(want, w.order2(fmt.Sprint("good-", i))...)
				w.awaitCaughtUp()
				w.exec(fmt.Sprintf("INSERT INTO outbox VALUES ('bad-%d', %s)", i, bad))
				w.awaitCaughtUp()
				letters := w.deadLetters()
				if len(letters) != i+1 || header(letters[i], "walferry-id") != fmt.Sprint("bad-", i) {
					t.Fatalf("%d dead letters, want %d, the last of bad-%[2]d", len(letters), i+1)
				}
			}
			r.drain()
			w.mustPublish("order", want)
			mustExit(t, 1, []string{"dlq", "list", "--config", w.configFile(""), w.prefix + ".missing"}, "does not exist")
			mustExit(t, 1, []string{"dlq", "replay", "--config", w.configFile(""), "--group", "shop", w.cfg.Kafka.DeadLetterTopic}, "INSERT a correct row")
			listed, _ := walferry(t, "dlq", "list", "--config", w.configFile("")).exit(0)
			for _, letter := range w.deadLetters() { // one of them has several parts
				line := fmt.Sprintf("shop  public.outbox %s  id %q", letter.Key, header(letter, "walferry-id"))
				if n := strings.Count(listed, line); n != 1 {
					t.Errorf("dlq list has %q %d times, want once", line, n)
				}
			}
		})
	}
}
