package services

import (
	"bytes"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
)

// The payloads of one call travel as one value. Each arrives whole, in its place, with each driver and column type.
func TestWriteKeepsPayloadsApart(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) { keepsPayloadsApart(t, db, everyDriver(t, db.dsn)) })
	t.Run("LATIN1", func(t *testing.T) {
		db := newDatabase(t, newest, "ENCODING 'LATIN1' LC_COLLATE 'C' LC_CTYPE 'C' TEMPLATE template0")
		keepsPayloadsApart(t, db, everyDriver(t, db.dsn+"&client_encoding=UTF8"))
	})
}

func keepsPayloadsApart(t *testing.T, db *database, drivers map[string]eventCommitter) {
	t.Helper()
	some := func(payloads ...string) (all [][]byte) {
		for _, payload := range payloads {
			all = append(all, []byte(payload))
		}
		return append(all, nil, all[0])
	}
	tombstones, empty := [][]byte{nil, nil}, [][]byte{{}, {}}
	jsons := [][][]byte{tombstones, some(`"é\\\""`, `null`, `{"a": ["NULL", 1]}`, `""`, `"`+strings.Repeat("é", 5000)+`"`)}
	texts := [][][]byte{tombstones, empty, some("", "NULL", `é"\ {,}' $1`, "\x1e\n", " ")}
	cases := []struct {
		column string
		cfg    outbox.Config
		calls  [][][]byte
	}{
		{"json", outbox.Config{}, append(jsons, some("1e3", " [ ]\n"))}, // an exponent takes the statement that measures
		{"jsonb", outbox.Config{}, jsons},
		{"text", outbox.Config{}, jsons},
		{"text", outbox.Config{Text: true}, texts},
		{"varchar", outbox.Config{Text: true}, texts},
		{"bytea", outbox.Config{Binary: true}, append(texts, some("\x00\xff", `\x00`))},
	}
	for i, c := range cases {
		c.cfg.Table, c.cfg.Headers = fmt.Sprint("t", i), []string{"place"}
		w := newWriter(t, c.cfg)
		db.exec(fmt.Sprintf("CREATE TABLE t%d (id uuid, aggregatetype text, aggregateid text, type text, payload %s, place int)", i, c.column))
		for name, write := range drivers {
			var want [][]byte
			for _, payloads := range c.calls {
				var events []outbox.Event
				for _, payload := range payloads {
					ev := placed("")
					ev.Payload, ev.Headers = payload, map[string]string{"place": fmt.Sprint(len(want))}
					events, want = append(events, ev), append(want, payload)
				}
				if err := write(w, events); err != nil {
					t.Fatalf("%s, %s: %v", c.column, name, err)
				}
			}
			records, err := w.Records(t.Context(), db.conn)
			must(t, err)
			equal(t, "events", len(records), len(want))
			for place, r := range records {
				same := bytes.Equal(r.Value, want[place]) && (r.Value == nil) == (want[place] == nil)
				if !same || r.Headers["place"] != fmt.Sprint(place) {
					t.Errorf("%s, %s: event %d is %.40q with %v, want %.40q", c.column, name, place, r.Value, r.Headers, want[place])
				}
			}
			db.exec("TRUNCATE " + c.cfg.Table)
		}
	}
}

type eventCommitter func(*outbox.Writer, []outbox.Event) error

// everyDriver returns the ways to commit events, by the name of their driver or mode.
func everyDriver(t *testing.T, dsn string) map[string]eventCommitter {
	t.Helper()
	drivers := map[string]eventCommitter{}
	for _, mode := range []string{"cache_statement", "cache_describe", "exec", "simple_protocol"} {
		db := &database{t: t, conn: connect(t, dsn+"&default_query_exec_mode="+mode)}
		drivers[mode] = func(w *outbox.Writer, events []outbox.Event) error { return db.write(w, events...) }
		drivers[mode+" in a batch"] = func(w *outbox.Writer, events []outbox.Event) error {
			batch := &pgx.Batch{}
			must(t, w.Queue(t.Context(), batch, events...))
			return db.conn.SendBatch(t.Context(), batch).Close()
		}
	}
	for _, d := range [][2]string{{"pgx", ""}, {"postgres", ""}, {"postgres", "&binary_parameters=yes"}} {
		pool, err := sql.Open(d[0], dsn+d[1])
		must(t, err)
		t.Cleanup(func() { pool.Close() })
		drivers[d[0]+d[1]] = func(w *outbox.Writer, events []outbox.Event) error {
			tx, err := pool.BeginTx(t.Context(), nil)
			must(t, err)
			return errors.Join(w.WriteSQL(t.Context(), tx, events...), tx.Commit())
		}
	}
	return drivers
}

// A call that is larger than work_mem needs no temporary file, and a payload may be what an earlier call has sent.
func TestWriteManyLargePayloads(t *testing.T) {
	onPostgres(t, func(t *testing.T, db *database) {
		w := newWriter(t, outbox.Config{Text: true})
		db.exec(w.Schema() + "; SET work_mem = '64kB'; SET temp_file_limit = 0")
		earlier := &pgx.Batch{}
		must(t, w.Queue(t.Context(), earlier, placed("a"), placed("b")))
		payload := strings.Repeat(fmt.Sprint(earlier.QueuedQueries[0].Arguments), 100)
		must(t, db.write(w, slices.Repeat([]outbox.Event{placed(payload)}, 50)...))
		equal(t, "whole events of all", db.query("SELECT count(*) FILTER (WHERE payload = $1) || '/' || count(*) FROM outbox", payload), "50/50")
	})
}
