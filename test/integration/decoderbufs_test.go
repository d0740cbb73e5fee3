package integration

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
)

var otherPlugin = flag.String("plugin", "test_decoding", "the output plugin of the slot that TestSwitchFromDecoderbufs switches from")

// numberedEvent is the payload of an event: its key, and its number for that key. Any plugin's output has it as it is.
var numberedEvent = regexp.MustCompile(`event-([a-z]+)-(\d{6})`)

const insertNumbered = "INSERT INTO outbox VALUES (gen_random_uuid(), 'order', $1::text, 'T', 'event-' || $1 || '-' || to_char($2::int, 'FM000000'))"

// switchSteps returns the blocks of code in the section of docs/debezium.md, for the world's slots.
func (w *world) switchSteps() (steps []string) {
	page, err := os.ReadFile("../../docs/debezium.md")
	if err != nil {
		w.t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## The switch from decoderbufs")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, -1) {
		steps = append(steps, strings.ReplaceAll(strings.TrimSpace(block[1]), "'debezium", "'"+w.prefix))
	}
	if len(steps) != 5 {
		w.t.Fatalf("the section has %d blocks of code, want 5", len(steps))
	}
	return steps
}

// readOldSlot plays Debezium: it returns the events that the slot has, and confirms them if asked to.
func (w *world) readOldSlot(confirm bool) []string {
	w.t.Helper()
	var data []byte
	var last *string
	err := w.conn.QueryRow(w.t.Context(), `SELECT string_agg(data, ' ' ORDER BY n), max(lsn)::text
		FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL) WITH ORDINALITY AS changes(lsn, xid, data, n)`, w.prefix).Scan(&data, &last)
	if err != nil {
		w.t.Fatal(err)
	}
	if confirm && last != nil {
		w.exec("SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)", w.prefix, *last)
	}
	return numberedEvent.FindAllString(string(data), -1)
}

func (w *world) anotherConn() *pgx.Conn {
	conn, err := pgx.ConnectConfig(w.t.Context(), w.conn.Config())
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// writeNumbered writes events for two keys, in transactions that overlap, until end is called. more waits for further ones.
func (w *world) writeNumbered() (more, end func()) {
	var written atomic.Int64
	ctx, stop := context.WithCancel(w.t.Context())
	ended := make(chan error, 2)
	for _, key := range []string{"a", "b"} {
		conn := w.anotherConn()
		go func() {
			var err error
			for n := 0; err == nil && ctx.Err() == nil; n++ {
				_, err = conn.Exec(context.Background(), insertNumbered+" RETURNING pg_sleep(0.005)", key, n)
				written.Add(1)
			}
			ended <- err
		}()
	}
	var done bool
	end = func() {
		if stop(); !done {
			if done = true; errors.Join(<-ended, <-ended) != nil {
				w.t.Error("a writer has failed")
			}
		}
	}
	w.t.Cleanup(end)
	return func() {
		goal := written.Load() + 20
		await(w.t, "more events", func() error {
			if written.Load() < goal {
				return errors.New("too few")
			}
			return nil
		})
	}, end
}

// The steps are those of docs/debezium.md. With postgresql-15-decoderbufs in a server that WALFERRY_TEST_POSTGRES names, add -plugin decoderbufs.
func TestSwitchFromDecoderbufs(t *testing.T) {
	onOldestAndNewestPostgres(t, testSwitchFromDecoderbufs)
}

func testSwitchFromDecoderbufs(t *testing.T, admin string) {
	w := bareWorld(t, admin, "", nil)
	t.Cleanup(func() { w.dropSlot(w.prefix + "_walferry") })
	w.exec("CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text, payload text)")
	w.exec("SELECT pg_create_logical_replication_slot($1, $2)", w.prefix, *otherPlugin)
	steps, path := w.switchSteps(), w.importWithoutPlugin()
	command := func(line string, more ...string) *command {
		line, _, _ = strings.Cut(line, "#")
		return walferry(t, slices.Concat(strings.Fields(line)[1:], []string{"--config", path}, more)...)
	}
	more, end := w.writeNumbered()
	more()
	confirmed := w.readOldSlot(true)
	more()

	command(steps[0]).exit(0)
	var passed bool
	if err := w.conn.QueryRow(t.Context(), steps[1]).Scan(&passed); passed || err != nil {
		t.Fatalf("while Debezium lags, the query gives %t and %v", passed, err)
	}
	if _, err := w.conn.Exec(t.Context(), steps[2]); !strings.Contains(fmt.Sprint(err), "cannot advance replication slot") {
		t.Fatalf("if Debezium is stopped too early, moving the slot gives %v", err)
	}
	long := w.anotherConn() // its row is before the place where Debezium stops, and its commit after it
	if _, err := long.Exec(t.Context(), "BEGIN; "+strings.NewReplacer("$1", "'long'", "$2", "0").Replace(insertNumbered)); err != nil {
		t.Fatal(err)
	}
	more()
	await(t, "Debezium to pass the new slot", func() error {
		confirmed = append(confirmed, w.readOldSlot(true)...)
		if err := w.conn.QueryRow(t.Context(), steps[1]).Scan(&passed); !passed {
			return fmt.Errorf("it has not: %w", err)
		}
		return nil
	})
	more()
	unconfirmed := w.readOldSlot(false)
	more()
	if tag, err := w.conn.Exec(t.Context(), steps[2]); tag.RowsAffected() != 1 || err != nil {
		t.Fatalf("moving the slot gives %s and %v", tag, err)
	}
	if _, err := long.Exec(t.Context(), "COMMIT"); err != nil {
		t.Fatal(err)
	}
	first := command(steps[3])
	w.awaitAnyRecord()
	w.exec(steps[4])
	more()
	first.terminate()
	more()
	end()
	command("walferry run", "--until-lsn", w.walEnd()).exit(0)
	command("walferry doctor").exit(0)
	w.checkSwitched(confirmed, unconfirmed)
}

// importWithoutPlugin imports a connector that leaves plugin.name at its default, and returns the path of the result.
func (w *world) importWithoutPlugin() string {
	c, path := w.conn.Config(), filepath.Join(w.t.TempDir(), "walferry.yaml")
	connector := strings.Replace(string(goldenFile(w.t, "connect-string.properties")), "plugin.name=pgoutput", "", 1) + fmt.Sprintf(
		"\ndatabase.hostname=%s\ndatabase.port=%d\ndatabase.dbname=%s\ndatabase.user=%s\ndatabase.password=%s\nslot.name=%s\n"+
			"transforms.outbox.route.topic.replacement=%[6]s.$1\n", c.Host, c.Port, c.Database, c.User, c.Password, w.prefix)
	yaml, said := walferry(w.t, "config", "from-debezium", writeFile(w.t, connector), "--brokers", strings.Join(shared.kafka, ","), "--config", "-").exit(78)
	if !strings.Contains(said, "The switch from decoderbufs") {
		w.t.Errorf("the import does not point to the steps: %s", said)
	}
	if err := os.WriteFile(path, []byte(yaml+`admin: {listen: ""}`), 0o600); err != nil {
		w.t.Fatal(err)
	}
	return path
}

func (w *world) awaitAnyRecord() {
	await(w.t, "the first record", func() error {
		if len(w.records()) == 0 {
			return errors.New("there is none")
		}
		return nil
	})
}

// checkSwitched checks that walferry has sent exactly what Debezium had not confirmed, so that each key has all its events in order.
func (w *world) checkSwitched(confirmed, unconfirmed []string) {
	sent := slices.Clone(confirmed)
	for _, r := range w.records() {
		sent = append(sent, string(r.Value))
	}
	byKey := map[string][]string{}
	for _, payload := range sent {
		key := numberedEvent.FindStringSubmatch(payload)[1]
		byKey[key] = append(byKey[key], payload)
	}
	for key, got := range byKey {
		if want := w.query("SELECT string_agg(payload, ' ' ORDER BY payload) FROM outbox WHERE aggregateid = $1", key); strings.Join(got, " ") != want {
			w.t.Errorf("key %s:\n got %s\nwant %s", key, strings.Join(got, " "), want)
		}
	}
	if len(byKey) != 3 || len(confirmed) == 0 || len(unconfirmed) == 0 {
		w.t.Errorf("the keys %v, with %d confirmed and %d unconfirmed events of Debezium", slices.Sorted(maps.Keys(byKey)), len(confirmed), len(unconfirmed))
	}
}
