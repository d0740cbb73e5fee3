package poison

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

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/testkit/world"
)

// peeked returns the one message that holds a mark, as Postgres itself shows it from another slot.
func peeked(w *world.World, slot, mark string) []byte {
	w.T.Helper()
	var data []byte
	if err := w.Conn.QueryRow(w.T.Context(), `SELECT data FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL,
		'proto_version', '1', 'publication_names', 'walferry', 'messages', 'true') WHERE position($2::bytea IN data) > 0`,
		slot, []byte(mark)).Scan(&data); err != nil {
		w.T.Fatal(err)
	}
	return data
}

// What halts the bridge is shown and moved away, one event after another, and the bridge goes on: everything else
// arrives once and in order, and what was moved is what Postgres has.
func TestPoisonIsMovedOutOfTheWay(t *testing.T) {
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", func(c *config.Config) { c.Databases[0].Outbox[0].Topic = "{aggregatetype}" })
		w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload jsonb)")
		writer := w.Prefix + "_writer"
		w.Exec("CREATE ROLE " + writer)
		t.Cleanup(func() { _, _ = w.Conn.Exec(context.Background(), "DROP ROLE "+writer) })
		w.Setup()
		second := w.Prefix + "_second"
		w.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", second)
		defer w.Postgres().DropSlot(second)
		small := "2000"
		if _, err := w.Kafka().Admin().CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": &small}, w.Prefix+".small"); err != nil {
			t.Fatal(err)
		}
		path := w.ConfigFile("")
		show := func() string {
			t.Helper()
			stdout, stderr := world.Walferry(t, "dlq", "show", "--config", path).Exit(0)
			mustHoldNoSecret(w, stdout+stderr)
			return stdout
		}
		move := func(code int, position string, says string) {
			t.Helper()
			stdout, stderr := world.Walferry(t, "dlq", "add", "--config", path, position).Exit(code)
			mustHoldNoSecret(w, stdout+stderr)
			if !strings.Contains(stdout+stderr, says) {
				t.Errorf("add says %q, want %q", stdout+stderr, says)
			}
		}
		good := func() []world.Content {
			return w.Emit("INSERT INTO outbox VALUES (gen_random_uuid()::text, '" + w.Prefix + ".order', 'k', 'T', '1')" + world.Returning)
		}
		if got := show(); !strings.Contains(got, "no halt is recorded") {
			t.Errorf("without poison: %s", got)
		}
		var want []world.Content
		for i, test := range []struct {
			write, where, id, reason string
			last                     bool // what lies after it could be sent before the brokers refuse it
		}{
			{"BEGIN; SET LOCAL ROLE " + writer + "; SELECT pg_logical_emit_message(true, 'outbox', '{\"id\": secret-MARK}'); COMMIT", "logical message outbox", "", "not valid JSON", false},
			{"INSERT INTO outbox VALUES ('id-2', 'order', NULL, 'T', '\"secret-MARK\"')", "public.outbox", "id-2", "aggregateid is NULL", false},
			{"INSERT INTO outbox VALUES ('id-3', 'no topic', 'secret', 'T', '\"secret-MARK\"')", "public.outbox", "id-3", "legal topic name", false},
			{"INSERT INTO outbox VALUES ('id-4', 'order', 'secret', 'T', to_jsonb('secret-MARK' || repeat('x', 3000000)))", "public.outbox", "id-4", "max_record", false},
			{"INSERT INTO outbox VALUES ('id-5', 'PREFIX.small', 'secret', 'T', to_jsonb('secret-MARK' || 'NOISE'))", "public.outbox", "id-5", "MESSAGE_TOO_LARGE", true},
		} {
			mark := fmt.Sprintf("secret-%d", i)
			want = append(want, good()...)
			w.Exec(strings.NewReplacer("secret-MARK", mark, "PREFIX", w.Prefix, "NOISE", strings.ReplaceAll(world.Noise(5000, 1), "'", "")).Replace(test.write))
			if !test.last {
				want = append(want, good()...)
			}
			mustHoldNoSecret(w, world.MustExit(t, 65, []string{"run", "--until-lsn", w.Postgres().WALEnd(), "--config", path}, "dlq show"))

			shown := show()
			position := regexp.MustCompile(`halted before event (\S+) at `).FindStringSubmatch(shown)
			if position == nil {
				t.Fatalf("show says %q", shown)
			}
			if status, _ := world.Walferry(t, "status", "--config", path).Exit(1); !strings.Contains(status, "halted before event "+position[1]+": `walferry dlq show") {
				t.Errorf("the status does not say that it has halted:\n%s", status)
			}
			if i == 0 {
				w.Postgres().AwaitNoWalsender()
				if found, _ := world.Walferry(t, "doctor", "--config", path).Exit(1); !strings.Contains(found, "halted before event "+position[1]) {
					t.Errorf("the doctor does not say that it has halted:\n%s", found)
				}
			}
			for _, part := range []string{test.where, test.reason, test.id, "--database shop " + position[1]} {
				if !strings.Contains(shown, part) {
					t.Errorf("show does not say %q:\n%s", part, shown)
				}
			}
			confirmed := w.Postgres().Confirmed()
			move(0, position[1], "continues within seconds")
			if got := w.Postgres().Confirmed(); got != confirmed {
				t.Errorf("the slot went from %s to %s", confirmed, got)
			}
			if got := show(); !strings.Contains(got, "event "+position[1]+" becomes a dead letter") || strings.Contains(got, "halted") {
				t.Errorf("after it: %s", got)
			}
			if test.last {
				want = append(want, good()...)
			}
			_, stderr := world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--config", path).Exit(0)
			mustHoldNoSecret(w, stderr)
			if !strings.Contains(stderr, position[1]) || !strings.Contains(stderr, "is a dead letter") {
				t.Errorf("the log does not say what became a dead letter:\n%s", stderr)
			}
			letters := w.Kafka().DeadLetters()
			if len(letters) != i+1 {
				t.Fatalf("%d dead letters, want %d", len(letters), i+1)
			}
			letter := letters[i]
			if original := peeked(w, second, mark); !bytes.Equal(letter.Value, original) {
				t.Errorf("the dead letter has %d bytes, not the %d of Postgres", len(letter.Value), len(original))
			}
			if string(letter.Key) != position[1] || world.Header(letter, "walferry-position") != position[1] || world.Header(letter, "walferry-where") != test.where ||
				world.Header(letter, "walferry-id") != test.id || !strings.Contains(world.Header(letter, "walferry-reason"), test.reason) {
				t.Errorf("headers %q", letter.Headers)
			}
			if columns := world.Header(letter, "walferry-columns"); test.id != "" && columns != `["id","aggregatetype","aggregateid","type","payload"]` {
				t.Errorf("columns %s", columns)
			}
			move(1, position[1], "is past event "+position[1])
			got := w.Published("order")
			if test.last { // the event before it was in flight, perhaps, and comes again
				got = slices.Compact(got)
			}
			world.MustEqual(t, "order", got, want)
		}
		if got := show(); !strings.Contains(got, "no halt is recorded") {
			t.Errorf("in the end: %s", got)
		}
	})
}

// An event that can be published is not taken out of the stream.
func TestGoodEventsAreNotMoved(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	path := w.ConfigFile("")
	want := w.Order("k", "1")
	w.DrainAll()
	position := world.Header(w.Records()[0], "walferry-position")
	world.MustExit(t, 1, []string{"dlq", "add", "--config", path, position}, "is past event "+position)

	want = append(want, w.Order("k", "2")...)
	// A BEGIN holds the LSN of the commit record that an event's position has.
	var commit int64
	world.Await(t, "the slot to be free", func() error {
		return w.Conn.QueryRow(t.Context(), `SELECT ('x' || encode(substr(data, 2, 8), 'hex'))::bit(64)::bigint
			FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL, 'proto_version', '1', 'publication_names', 'walferry')
			WHERE get_byte(data, 0) = ascii('B') ORDER BY lsn DESC LIMIT 1`, w.Prefix).Scan(&commit)
	})
	second := regexp.MustCompile(`/1/.*`).ReplaceAllString(position, fmt.Sprintf("/1/%s/0", event.LSN(commit)))
	world.MustExit(t, 1, []string{"dlq", "add", "--config", path, second}, "has not halted before event "+second)

	r := w.Run("")
	w.AwaitCaughtUp()
	world.MustExit(t, 1, []string{"dlq", "add", "--config", path, second}, "is past event "+second)
	r.Drain()
	w.MustPublish("order", want)
	if n := len(w.Records()); n != 2 {
		t.Errorf("%d records, want 2", n)
	}
}

// mustHoldNoSecret fails if a text has data of the events that these tests write.
func mustHoldNoSecret(w *world.World, text string) {
	w.T.Helper()
	if strings.Contains(text, "secret") {
		w.T.Errorf("it shows data of an event:\n%s", text)
	}
}

// An id of any size makes no dead letter too large: any role may write one. It is known again all the same.
func TestADeadLetterWithAHugeID(t *testing.T) {
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.Setup()
	for _, write := range []string{
		`SELECT pg_logical_emit_message(true, 'outbox', '{"id": "' || repeat('i', 1100000) || '", "payload": 1}')`,
		"INSERT INTO outbox VALUES (repeat('i', 1100000), 'order', NULL, 'T', '1')",
	} {
		w.Exec(write)
		w.MustStop(bridge.Poison)
		at, err := event.ParsePosition(w.Commands().PositionOfPoison())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := halt.StoreDecision(t.Context(), w.Open(), at, halt.Scope{}); err != nil {
			t.Fatal(err)
		}
	}
	want := w.Order2("a")
	w.DrainAll()
	letters := w.Kafka().DeadLetters()
	for _, letter := range letters {
		if id := world.Header(letter, "walferry-id"); len(id) != 1024 {
			t.Errorf("the id has %d bytes", len(id))
		}
	}
	if len(letters) != 2 {
		t.Errorf("%d dead letters, want 2", len(letters))
	}
	w.Postgres().DropOwnSlot()
	if _, err := w.Commands().Recovering(t.Context(), recovery.Run, nil); err != nil {
		t.Error(err) // it would halt at the row, if that were no dead letter
	}
	w.MustPublish("order", want)
}

// Thousands of events that are broken in the same way take one command, and others of the table arrive.
func TestEventsThatAreBrokenAlikeAreMovedTogether(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := world.New(t, world.Newest(t), func(c *config.Config) { c.Delivery = delivery })
			const insert = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) "
			w.Exec(insert + "SELECT CASE WHEN n % 10 = 0 THEN 'order' ELSE 'order/created' END, n::text, 'T', '1' FROM generate_series(1, 3000) n")
			w.Exec(insert + "VALUES ('order/created', 'a', 'T', '1'), (repeat('x', 250), 'b', 'T', '1')")
			w.MustStop(bridge.Poison, "legal topic name")
			at, err := event.ParsePosition(w.Commands().PositionOfPoison())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := halt.StoreDecision(t.Context(), w.Open(), at, halt.Scope{SameReason: true}); err != nil {
				t.Fatal(err)
			}
			w.MustStop(bridge.Poison, "characters")
			if n := len(w.Kafka().DeadLetters()); n != 2701 {
				t.Errorf("%d dead letters, want 2701", n)
			}
			if got := w.Published("order"); len(got) != 300 || got[0].Key != "10" || got[299].Key != "3000" {
				t.Errorf("%d events, want 300", len(got))
			}
		})
	}
}

// awaitHalt waits until the bridge has halted before another event than the last one, and returns its position.
func awaitHalt(w *world.World, last string) (position string) {
	w.T.Helper()
	world.Await(w.T, "the bridge to halt", func() error {
		p, err := halt.Read(w.T.Context(), w.Open())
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
	w := world.Bare(t, world.Newest(t), world.Windows1252, nil)
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.Setup()
	path := w.ConfigFile("")
	c := world.Walferry(t, "run", "--config", path)
	want := w.Order2("1")
	w.Exec("INSERT INTO outbox VALUES ('bad', 'no topic', 'k', 'T', 'x')")
	want = append(want, w.Order2("2")...)
	moved := awaitHalt(w, "")
	world.Walferry(t, "dlq", "add", "--config", path, moved).Exit(0)
	w.AwaitCaughtUp()
	w.Exec("INSERT INTO outbox VALUES ('unsendable', 'order', 'k', 'T', chr(129))")
	want = append(want, w.Order2("3")...)
	world.Walferry(t, "dlq", "skip", "--config", path, awaitHalt(w, moved)).Exit(0)
	w.AwaitCaughtUp()
	if err := c.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	c.Exit(0)
	w.MustPublish("order", want)
	if n := len(w.Kafka().DeadLetters()); n != 1 {
		t.Errorf("%d dead letters, want 1", n)
	}
}

// With on_poison: dead_letter, nobody has to decide: the events after a bad one arrive once and in order.
func TestDeadLettersWithoutADecision(t *testing.T) {
	for _, delivery := range []string{world.AtLeastOnce, world.ExactlyOnce} {
		t.Run(delivery, func(t *testing.T) {
			w := world.Bare(t, world.Newest(t), "", func(c *config.Config) {
				c.Delivery, c.Databases[0].Outbox[0].OnPoison = delivery, config.DeadLetter
			})
			w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
			w.Setup()
			limit := "2000"
			if _, err := w.Kafka().Admin().CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": &limit}, w.Prefix+".small"); err != nil {
				t.Fatal(err)
			}
			r := w.Run("")
			var want []world.Content
			for i, bad := range []string{
				"'no topic', 'k', 'T', 'x'", "'order', NULL, 'T', 'x'", "'order', 'k', 'T', repeat('x', 3000000)",
				"'small', 'k', 'T', '" + strings.ReplaceAll(world.Noise(5000, 1), "'", "") + "'",
			} {
				want = append(want, w.Order2(fmt.Sprint("good-", i))...)
				w.AwaitCaughtUp()
				w.Exec(fmt.Sprintf("INSERT INTO outbox VALUES ('bad-%d', %s)", i, bad))
				w.AwaitCaughtUp()
				letters := w.Kafka().DeadLetters()
				if len(letters) != i+1 || world.Header(letters[i], "walferry-id") != fmt.Sprint("bad-", i) {
					t.Fatalf("%d dead letters, want %d, the last of bad-%[2]d", len(letters), i+1)
				}
			}
			r.Drain()
			w.MustPublish("order", want)
			world.MustExit(t, 1, []string{"dlq", "list", "--config", w.ConfigFile(""), w.Prefix + ".missing"}, "does not exist")
			world.MustExit(t, 1, []string{"dlq", "replay", "--config", w.ConfigFile(""), "--group", "shop", w.Cfg.Kafka.DeadLetterTopic}, "For those of the bridge, use `walferry dlq retry")
			listed, _ := world.Walferry(t, "dlq", "list", "--config", w.ConfigFile("")).Exit(0)
			for _, letter := range w.Kafka().DeadLetters() { // one of them has several parts
				line := fmt.Sprintf("shop  public.outbox %s  id %q", letter.Key, world.Header(letter, "walferry-id"))
				if n := strings.Count(listed, line); n != 1 {
					t.Errorf("dlq list has %q %d times, want once", line, n)
				}
			}
		})
	}
}
