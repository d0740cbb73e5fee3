//go:build faults

package faults

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/memory"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// together runs tests of the ordinary suite as parts of a row.
func together(tests map[string]func(*testing.T)) func(*faultRun) {
	return func(f *faultRun) {
		for name, test := range tests {
			f.Run(name, test)
		}
	}
}

// largeTransactions kills the process in the middle of large transactions and many small ones, and measures its memory.
func largeTransactions(f *faultRun) {
	for _, c := range []struct {
		name  string
		rows  int
		one   bool // transaction
		write func(w *world.World, rows int)
	}{
		{"1 GB in one transaction", 1_000_000, true, func(w *world.World, rows int) {
			w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
				SELECT 'bulk', 'k', 'T', jsonb_build_object('n', i, 'pad', repeat(md5(i::text), 31)) FROM generate_series(1, $1::int) i`, rows)
		}},
		{"transactions of 1 row", 100_000, false, func(w *world.World, rows int) {
			w.Exec(fmt.Sprintf(`DO $$ BEGIN FOR i IN 1..%d LOOP
				INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('bulk', 'k', 'T', jsonb_build_object('n', i, 'pad', ''));
				COMMIT; END LOOP; END $$`, rows))
		}},
		{"rows of one COPY", 500_000, true, func(w *world.World, rows int) { copyBulk(w, rows) }},
	} {
		w := world.New(f.T, world.Newest(f.T), nil)
		c.write(w, c.rows)
		killed := w.Daemon("")
		world.AwaitWithin(f.T, 4*world.Patience, "a third of the events", func() error {
			if n := w.Kafka().Delivered("bulk"); n < int64(c.rows/3) {
				return fmt.Errorf("%d are there", n)
			}
			return nil
		})
		peak := memory.HighWater(killed.Cmd.Process.Pid)
		killed.Kill()
		if c.one {
			mustBeInside(w)
		}
		began := time.Now()
		last := world.Walferry(f.T, "run", "--config", w.ConfigFile(""), "--until-lsn", w.Postgres().WALEnd())
		peak = max(peak, last.PeakRSS())
		last.Exit(0)
		took := time.Since(began)
		duplicates := f.verifyBulk(w, c.rows)
		f.note("%s: %d rows, %d again after kill -9, %s, VmHWM %d MiB;", c.name, c.rows, duplicates, short(took), peak>>20)
		if peak > world.MaxRSS {
			f.Errorf("%s: peak memory %d bytes, want at most %d", c.name, peak, world.MaxRSS)
		}
		w.Exec("TRUNCATE outbox")
	}
}

// mustBeInside fails unless the checkpoint lies inside of a transaction.
func mustBeInside(w *world.World) {
	w.T.Helper()
	c, err := w.Open().ReadCheckpoint(w.T.Context())
	if err != nil {
		w.T.Fatal(err)
	}
	if c == nil || c.OpenIndex == 0 {
		w.T.Errorf("the checkpoint is %+v, want one inside of the transaction", c)
	}
}

// copyBulk writes events of one key by COPY.
func copyBulk(w *world.World, rows int) {
	w.T.Helper()
	from, to := io.Pipe()
	go func() {
		for i := 1; i <= rows; i++ {
			if _, err := fmt.Fprintf(to, "bulk\tk\tT\t{\"n\": %d, \"pad\": \"\"}\n", i); err != nil {
				return
			}
		}
		_ = to.Close()
	}()
	if _, err := w.Conn.PgConn().CopyFrom(w.T.Context(), from, "COPY outbox (aggregatetype, aggregateid, type, payload) FROM STDIN"); err != nil {
		w.T.Fatal(err)
	}
}

// verifyBulk makes sure that a topic of one partition has events 1 to n, all, in order, and as often as the stream went
// back. It returns the number of duplicates.
func (f *faultRun) verifyBulk(w *world.World, rows int) int {
	f.Helper()
	copies, previous, highest, wrong := 0, 0, 0, 0
	w.EachRecord(func(r *kgo.Record) {
		text := string(r.Value)
		number, _, _ := strings.Cut(text[strings.Index(text, `"n": `)+5:], ",")
		n, err := strconv.Atoi(strings.TrimSuffix(number, "}"))
		if err != nil || n > previous+1 || n > rows {
			if wrong++; wrong <= 5 {
				f.Errorf("record at %d: %d came after %d (%v): %.60s", r.Offset, n, previous, err, text)
			}
		}
		copies, previous, highest = copies+1, n, max(highest, n)
	})
	if highest != rows || previous != rows {
		f.Errorf("the topic ends with event %d, the highest is %d of %d", previous, highest, rows)
	}
	f.events += highest
	f.duplicates += copies - highest
	return copies - highest
}

// rollbacks has more events that are rolled back, in every way, than are committed.
func rollbacks(f *faultRun) {
	for _, version := range []string{"14", "18"} {
		pg := world.OwnPostgres(f.T, version, servers.PostgresOptions{})
		w := world.New(f.T, pg.DSN("postgres"), nil)
		w.Exec(fmt.Sprintf("ALTER DATABASE %s SET logical_decoding_work_mem = '64kB'", w.Prefix))
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		const row = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'T', '"never"');`
		const rows = `INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'T', to_jsonb(repeat('never', 100)) FROM generate_series(1, 100000);`
		w.Exec("BEGIN")
		want := w.Order("k", "1")
		for range 10 {
			w.Exec(strings.Repeat("SAVEPOINT s;"+row+"ROLLBACK TO s;RELEASE s;", 1000))
		}
		want = world.Concat(want, w.Order("k", "2"))
		w.Exec("SAVEPOINT big;" + rows + "ROLLBACK TO big")
		want = world.Concat(want, w.Order("k", "3"))
		w.Exec("COMMIT")
		w.Exec("BEGIN;" + rows + "ROLLBACK")
		want = world.Concat(want, w.Order("k", "4"))
		w.AwaitCaughtUp()
		r.Drain()
		w.MustPublish("order", want)
		f.events += len(want)
	}
	f.also("sources/stream", "TestOnlyWhatIsCommittedArrives", "TestPreparedTransactions")
}

// messages has logical messages of every kind, with restarts in between.
func messages(f *faultRun) {
	world.OnEveryPostgres(f.T, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		var want []world.Content
		emit := func(transactional bool, prefix, payload string) {
			id := fmt.Sprint("m-", len(want))
			w.Exec("SELECT pg_logical_emit_message($1, $2, $3::text)", transactional, prefix,
				fmt.Sprintf(`{"id": %q, "aggregatetype": "order", "aggregateid": "k", "payload": %q}`, id, payload))
			if transactional && prefix == "outbox" {
				want = append(want, world.Content{ID: id, Key: "k", Value: payload})
			}
		}
		for round := range 3 {
			addr := world.FreeAddr(t)
			c := world.Walferry(t, "run", "--config", w.ConfigFile(addr))
			world.AwaitStatus(t, addr, `"state":"streaming"`)
			emit(true, "outbox", fmt.Sprint("plain ", round))
			emit(false, "outbox", "not transactional")
			emit(true, "unknown", "of somebody else")
			emit(false, "unknown", "of somebody else")
			emit(true, "outbox", world.Noise(1_000_000, uint64(round)))
			w.Exec("BEGIN")
			kept := len(want)
			emit(true, "outbox", "aborted")
			emit(false, "outbox", "sent although aborted")
			w.Exec("ROLLBACK")
			want = want[:kept]
			w.Exec("BEGIN")
			emit(true, "outbox", "one of two")
			want = world.Concat(want, w.Order("k", "2"))
			w.Exec("COMMIT")
			w.AwaitCaughtUp()
			world.AwaitLines(t, "http://"+addr+"/metrics", []string{`walferry_messages_ignored_total{database="shop"} 3`}) // two are not transactional, and one has another prefix
			c.Terminate()
		}
		w.MustPublish("order", want) // and none twice
		f.events += len(want)
	})
}

// values has every kind of value.
func values(f *faultRun) {
	f.also("sources/stream", "TestValuesKeepTheirBytes", "TestByteaPayloads", "TestValuesOfMessages", "TestLatin1Database",
		"TestSettingsOfTheRoleDoNotChangeBytes", "TestPayloadsOfAMillionBytes", "TestTheLargestRecord")
	f.also("commands/setup", "TestServersThatCannotServe")
	f.Run("extremes", func(t *testing.T) { world.OnEveryPostgres(t, extremeValues) })
	f.Run("200 MB", hugeValue)
}

// extremeValues has the ends of Postgres' types.
func extremeValues(t *testing.T, admin string) {
	types := []struct{ name, values string }{
		{"timestamptz", "infinity|-infinity|294276-12-31 23:59:59.999999+00|4713-01-01 00:00:00+00 BC|2026-03-29 02:30:00 Europe/Berlin"},
		{"timestamp", "infinity|294276-12-31 23:59:59.999999|4713-01-01 00:00:00 BC"},
		{"date", "infinity|5874897-12-31|4713-01-01 BC"},
		{"numeric", "NaN|-0.0000000000000000000000000001|1e1000"},
		{"float8", "NaN|-Infinity|5e-324|1.7976931348623157e308"},
		{"interval", "178000000 years|-178000000 years|1 mon -1 day"},
		{"json", `{"a":"\u0000"}|  {"b" : 1e400} `},
	}
	w := world.Bare(t, admin, "", world.Outboxes(len(types)))
	for i, typ := range types {
		w.Exec(fmt.Sprintf("CREATE TABLE outbox_%d (id text, aggregatetype text, aggregateid text, type text, payload %s)", i, typ.name))
	}
	w.Setup()
	w.Exec("SET DateStyle = 'ISO, MDY'; SET TimeZone = 'UTC'; SET IntervalStyle = 'postgres'; SET extra_float_digits = 1")
	var want []world.Content
	for i, typ := range types {
		for _, value := range strings.Split(typ.values, "|") {
			want = world.Concat(want, w.Emit(fmt.Sprintf("INSERT INTO outbox_%d VALUES ($1, 'order', 'k', 'T', $2)", i)+world.Returning, typ.name, value))
		}
	}
	w.Exec(fmt.Sprintf("ALTER DATABASE %s SET TimeZone = 'Asia/Kolkata'; ALTER DATABASE %[1]s SET DateStyle = 'German'", w.Prefix))
	w.DrainAll()
	w.MustPublish("order", want)
}

// hugeValue is far larger than any record may be: the bridge stops before it, and says so.
func hugeValue(t *testing.T) {
	w := world.Bare(t, world.Newest(t), "", func(*config.Config) {})
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.Setup()
	want := w.Emit("INSERT INTO outbox VALUES ('1', 'order', 'k', 'T', 'small')" + world.Returning)
	before := w.Postgres().InsertLSN()
	w.Exec("INSERT INTO outbox VALUES ('2', 'order', 'k', 'T', repeat('x', 200000000))")
	c := world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "--config", w.ConfigFile(""))
	peak := c.PeakRSS()
	_, stderr := c.Exit(65)
	t.Logf("peak memory %d MiB", peak>>20)
	w.Postgres().MustNotConfirm(before, stderr)
	w.MustPublish("order", want)
}
