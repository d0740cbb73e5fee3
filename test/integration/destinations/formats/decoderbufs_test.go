package formats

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

	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/world"
)

var otherPlugin = flag.String("plugin", "test_decoding", "the output plugin of the slot that TestSwitchFromDecoderbufs switches from")

// numberedEvent is the payload of an event: its key, and its number for that key. Any plugin's output has it as it is.
var numberedEvent = regexp.MustCompile(`event-([a-z]+)-(\d{6})`)

const insertNumbered = "INSERT INTO outbox VALUES (gen_random_uuid(), 'order', $1::text, 'T', 'event-' || $1 || '-' || to_char($2::int, 'FM000000'))"

// switchSteps returns the blocks of code in the section of docs/reference/debezium.md, for the world's slots.
func switchSteps(w *world.World) (steps []string) {
	page, err := os.ReadFile(repo.Path("docs/reference/debezium.md"))
	if err != nil {
		w.T.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## The switch from decoderbufs")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(section, -1) {
		steps = append(steps, strings.ReplaceAll(strings.TrimSpace(block[1]), "'debezium", "'"+w.Prefix))
	}
	if len(steps) != 5 {
		w.T.Fatalf("the section has %d blocks of code, want 5", len(steps))
	}
	return steps
}

// readOldSlot plays Debezium: it returns the events that the slot has, and confirms them if asked to.
func readOldSlot(w *world.World, confirm bool) []string {
	w.T.Helper()
	var data []byte
	var last *string
	err := w.Conn.QueryRow(w.T.Context(), `SELECT string_agg(data, ' ' ORDER BY n), max(lsn)::text
		FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL) WITH ORDINALITY AS changes(lsn, xid, data, n)`, w.Prefix).Scan(&data, &last)
	if err != nil {
		w.T.Fatal(err)
	}
	if confirm && last != nil {
		w.Exec("SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)", w.Prefix, *last)
	}
	return numberedEvent.FindAllString(string(data), -1)
}

func anotherConn(w *world.World) *pgx.Conn {
	conn, err := pgx.ConnectConfig(w.T.Context(), w.Conn.Config())
	if err != nil {
		w.T.Fatal(err)
	}
	w.T.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// writeNumbered writes events for two keys, in transactions that overlap, until end is called. more waits for further ones.
func writeNumbered(w *world.World) (more, end func()) {
	var written atomic.Int64
	ctx, stop := context.WithCancel(w.T.Context())
	ended := make(chan error, 2)
	for _, key := range []string{"a", "b"} {
		conn := anotherConn(w)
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
		stop()
		if !done {
			done = true
			if errors.Join(<-ended, <-ended) != nil {
				w.T.Error("a writer has failed")
			}
		}
	}
	w.T.Cleanup(end)
	return func() {
		goal := written.Load() + 20
		world.Await(w.T, "more events", func() error {
			if written.Load() < goal {
				return errors.New("too few")
			}
			return nil
		})
	}, end
}

// The steps are those of docs/reference/debezium.md. With postgresql-15-decoderbufs in a server that WALFERRY_TEST_POSTGRES names, add -plugin decoderbufs.
func TestSwitchFromDecoderbufs(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, testSwitchFromDecoderbufs)
}

func testSwitchFromDecoderbufs(t *testing.T, admin string) {
	w := world.Bare(t, admin, "", nil)
	t.Cleanup(func() { w.Postgres().DropSlot(w.Prefix + "_walferry") })
	w.Exec("CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text, payload text)")
	w.Exec("SELECT pg_create_logical_replication_slot($1, $2)", w.Prefix, *otherPlugin)
	steps, path := switchSteps(w), importWithoutPlugin(w)
	command := func(line string, more ...string) *world.Command {
		line, _, _ = strings.Cut(line, "#")
		return world.Walferry(t, slices.Concat(strings.Fields(line)[1:], []string{"--config", path}, more)...)
	}
	more, end := writeNumbered(w)
	more()
	confirmed := readOldSlot(w, true)
	more()

	command(steps[0]).Exit(0)
	var passed bool
	if err := w.Conn.QueryRow(t.Context(), steps[1]).Scan(&passed); passed || err != nil {
		t.Fatalf("while Debezium lags, the query gives %t and %v", passed, err)
	}
	if _, err := w.Conn.Exec(t.Context(), steps[2]); !strings.Contains(fmt.Sprint(err), "cannot advance replication slot") {
		t.Fatalf("if Debezium is stopped too early, moving the slot gives %v", err)
	}
	long := anotherConn(w) // its row is before the place where Debezium stops, and its commit after it
	if _, err := long.Exec(t.Context(), "BEGIN; "+strings.NewReplacer("$1", "'long'", "$2", "0").Replace(insertNumbered)); err != nil {
		t.Fatal(err)
	}
	more()
	world.Await(t, "Debezium to pass the new slot", func() error {
		confirmed = append(confirmed, readOldSlot(w, true)...)
		err := w.Conn.QueryRow(t.Context(), steps[1]).Scan(&passed)
		if !passed {
			return fmt.Errorf("it has not: %w", err)
		}
		return nil
	})
	more()
	unconfirmed := readOldSlot(w, false)
	more()
	if tag, err := w.Conn.Exec(t.Context(), steps[2]); tag.RowsAffected() != 1 || err != nil {
		t.Fatalf("moving the slot gives %s and %v", tag, err)
	}
	if _, err := long.Exec(t.Context(), "COMMIT"); err != nil {
		t.Fatal(err)
	}
	first := command(steps[3])
	awaitAnyRecord(w)
	w.Exec(steps[4])
	more()
	first.Terminate()
	more()
	end()
	command("walferry run", "--until-lsn", w.Postgres().WALEnd()).Exit(0)
	command("walferry doctor").Exit(0)
	checkSwitched(w, confirmed, unconfirmed)
}

// importWithoutPlugin imports a connector that leaves plugin.name at its default, and returns the path of the result.
func importWithoutPlugin(w *world.World) string {
	c, path := w.Conn.Config(), filepath.Join(w.T.TempDir(), "walferry.yaml")
	connector := strings.Replace(string(goldenFile(w.T, "connect-string.properties")), "plugin.name=pgoutput", "", 1) + fmt.Sprintf(
		"\ndatabase.hostname=%s\ndatabase.port=%d\ndatabase.dbname=%s\ndatabase.user=%s\ndatabase.password=%s\nslot.name=%s\n"+
			"transforms.outbox.route.topic.replacement=%[6]s.$1\n", c.Host, c.Port, c.Database, c.User, c.Password, w.Prefix)
	yaml, said := world.Walferry(w.T, "config", "from-debezium", world.WriteFile(w.T, connector), "--brokers", strings.Join(world.SharedKafka(), ","), "--config", "-").Exit(78)
	if !strings.Contains(said, "The switch from decoderbufs") {
		w.T.Errorf("the import does not point to the steps: %s", said)
	}
	if err := os.WriteFile(path, []byte(yaml+`admin: {listen: ""}`), 0o600); err != nil {
		w.T.Fatal(err)
	}
	return path
}

func awaitAnyRecord(w *world.World) {
	world.Await(w.T, "the first record", func() error {
		if len(w.Records()) == 0 {
			return errors.New("there is none")
		}
		return nil
	})
}

// checkSwitched checks that walferry has sent exactly what Debezium had not confirmed, so that each key has all its events in order.
func checkSwitched(w *world.World, confirmed, unconfirmed []string) {
	sent := slices.Clone(confirmed)
	for _, r := range w.Records() {
		sent = append(sent, string(r.Value))
	}
	byKey := map[string][]string{}
	for _, payload := range sent {
		key := numberedEvent.FindStringSubmatch(payload)[1]
		byKey[key] = append(byKey[key], payload)
	}
	for key, got := range byKey {
		if want := w.Query("SELECT string_agg(payload, ' ' ORDER BY payload) FROM outbox WHERE aggregateid = $1", key); strings.Join(got, " ") != want {
			w.T.Errorf("key %s:\n got %s\nwant %s", key, strings.Join(got, " "), want)
		}
	}
	if len(byKey) != 3 || len(confirmed) == 0 || len(unconfirmed) == 0 {
		w.T.Errorf("the keys %v, with %d confirmed and %d unconfirmed events of Debezium", slices.Sorted(maps.Keys(byKey)), len(confirmed), len(unconfirmed))
	}
}
