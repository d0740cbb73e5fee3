// Package catchup tests catch_up: auto on real servers. The stream is the reference: a second slot reads the same WAL without it.
//
// Each test has a Postgres of its own, because an open transaction of any database keeps restart_lsn from moving.
package catchup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const newest = servers.NewestPostgres

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// lab is a database whose bridge writes to a file, and catches up from a small backlog on.
type lab struct {
	*site.Site
	pg   *servers.PG
	file string
	seq  int // of the last event
}

const (
	small  = "catch_up: auto, catch_up_after: 256KiB"
	toFile = "sink: {file: $FILE}\nstate: {store: postgres}"
	toPipe = "sink: {file: '-'}"
	// copies counts the slots of scouts and readers.
	copies = "SELECT count(*) FROM pg_replication_slots WHERE slot_name LIKE 'walferry_catch_up%'"
)

// newLab runs `walferry init`. keys are those of the database, and rest is the other sections.
func newLab(t *testing.T, version string, settings map[string]string, keys, rest string) *lab {
	t.Helper()
	all := map[string]string{"autovacuum": "off", "full_page_writes": "off"}
	maps.Copy(all, settings)
	pg, err := servers.Postgres(t.Context(), version, servers.PostgresOptions{Settings: all})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	l := &lab{Site: site.On(t, pg), pg: pg}
	l.file = filepath.Join(l.Dir, "events.ndjson")
	l.configure("$DSN", "$NAME", keys, rest)
	l.Do(0, "init")
	l.Exec("CREATE TABLE business (n int, note text)")
	l.Exec("SELECT pg_copy_logical_replication_slot($1, 'reference')", l.Name)
	return l
}

func (l *lab) configure(dsn, slot, keys, rest string) {
	l.Configure(fmt.Sprintf("databases: [{name: $NAME, dsn: '%s', slot: %s, publication: $NAME, outbox: [{table: outbox, topic: $NAME}], "+
		"messages: {prefix: outbox, topic: $NAME}, %s}]\n%s", dsn, slot, keys, strings.ReplaceAll(rest, "$FILE", l.file)))
}

// insert returns the statement that writes the next n events, whose payloads have about so many bytes more than a short one.
func (l *lab) insert(n, size int) string {
	l.seq += n
	return fmt.Sprintf(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', 'k' || n %% 7, 'placed', json_build_object('seq', n, 'note', repeat('x', %d)) FROM generate_series(%d, %d) n;`, size, l.seq-n+1, l.seq)
}

// write commits about 100 kB of WAL so many times, each in several transactions, and logs a restart point after each.
func (l *lab) write(times int) {
	l.T.Helper()
	conn := l.Connect()
	for range times {
		for _, sql := range []string{l.insert(1, 10), l.insert(60, 700), "INSERT INTO business SELECT n, 'x' FROM generate_series(1, 300) n", l.insert(30, 700), "CHECKPOINT"} {
			_, err := conn.Exec(l.T.Context(), sql)
			l.Check(err)
		}
	}
	l.Check(conn.Close(l.T.Context()))
}

// end returns an LSN after all that is committed.
func (l *lab) end() string { return l.Query("SELECT pg_logical_emit_message(true, 'site', '')") }

// streamed returns the lines that the stream makes of all events. It changes the configuration.
func (l *lab) streamed() string {
	l.T.Helper()
	l.configure("$DSN", "reference", "catch_up: off", toPipe)
	return l.Do(0, "run --until-lsn "+l.end())
}

func (l *lab) published() string {
	text, err := os.ReadFile(l.file)
	if !errors.Is(err, fs.ErrNotExist) {
		l.Check(err)
	}
	return string(text)
}

// same fails unless the lines are equal, byte for byte, and there is one for each event.
func (l *lab) same(got, want string) {
	l.T.Helper()
	g, w := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range min(len(g), len(w)) {
		if g[i] != w[i] {
			l.T.Fatalf("line %d of %d: got %.300s, want %.300s", i+1, len(w), g[i], w[i])
		}
	}
	if len(g) != len(w) || len(w) != l.seq+1 {
		l.T.Errorf("got %d lines, and %d from the stream, want %d", len(g)-1, len(w)-1, l.seq)
	}
}

// catchUpOf returns a field of the catch-up in /status, or nil.
func catchUpOf(p *site.Process, field string) any {
	status, _ := p.Status()["catch_up"].(map[string]any)
	return status[field]
}
