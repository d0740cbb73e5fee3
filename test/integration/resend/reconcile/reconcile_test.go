package reconcile

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/testkit/world"
)

// fillOutbox writes rows with the ids 0 to n-1 to keys in turn.
func fillOutbox(w *world.World, n, keys int) {
	w.T.Helper()
	w.Exec("ALTER TABLE outbox ALTER id TYPE text, ADD COLUMN n int")
	w.Exec(`INSERT INTO outbox (id, n, aggregatetype, aggregateid, type, payload)
		SELECT n, n, 'order', 'key ' || n % $2::int, 'T', jsonb_build_object('n', n, 'filler', repeat(md5(n::text), 4)) FROM generate_series(0, $1::int - 1) n`, n, keys)
}

// eachOutboxRow visits the rows that fillOutbox wrote.
func eachOutboxRow(w *world.World, visit func(n int, key, payload string)) {
	w.T.Helper()
	rows, err := w.Conn.Query(w.T.Context(), "SELECT n, aggregateid, payload::text FROM outbox ORDER BY n")
	if err != nil {
		w.T.Fatal(err)
	}
	var n int
	var key, payload string
	if _, err := pgx.ForEachRow(rows, []any{&n, &key, &payload}, func() error {
		visit(n, key, payload)
		return nil
	}); err != nil {
		w.T.Fatal(err)
	}
}

// countAnUpdate gives the outbox an update. Without one, a record with other content would count as another producer's, because the ids
// are no UUIDs.
func countAnUpdate(w *world.World) {
	w.T.Helper()
	ctx := w.T.Context()
	conn, err := pgx.ConnectConfig(ctx, w.Conn.Config())
	if err == nil {
		_, err = conn.Exec(ctx, "BEGIN; UPDATE outbox SET id = id WHERE id = (SELECT min(id) FROM outbox); ROLLBACK")
		err = errors.Join(err, conn.Close(ctx)) // a session reports its counts when it ends
	}
	if err != nil {
		w.T.Fatal(err)
	}
	world.Await(w.T, "the statistics", func() error {
		var updates int
		err := w.Conn.QueryRow(ctx, "SELECT pg_stat_get_tuples_updated('outbox'::regclass)").Scan(&updates)
		if err == nil && updates == 0 {
			return errors.New("no update is counted")
		}
		return err
	})
}

// plantDefects publishes the rows of a filled outbox, but for so many defects of each kind, and returns what a report must
// say of them: kind and id.
func plantDefects(w *world.World, topic string, rows, keys, each int, random *rand.Rand) (want []string) {
	w.T.Helper()
	const none, missing, duplicated, different, swapped = 0, 1, 2, 3, 4
	countAnUpdate(w)
	defects := make([]byte, rows)
	for kind := byte(missing); kind <= swapped; kind++ {
		for planted := 0; planted < each; {
			n := random.IntN(rows)
			switch {
			case defects[n] != none:
				continue
			case kind == swapped:
				if n+keys >= rows || defects[n+keys] != none {
					continue
				}
				defects[n+keys] = swapped
			}
			defects[n] = kind
			planted++
		}
	}
	p := w.Kafka().Publisher()
	later := map[int]*kgo.Record{} // the first of two that change places, by the number of the second
	eachOutboxRow(w, func(n int, key, payload string) {
		r := p.Record(topic, fmt.Sprint(n), key, payload)
		switch defects[n] {
		case missing:
			want = append(want, "missing "+fmt.Sprint(n))
			return
		case duplicated:
			want = append(want, "duplicated "+fmt.Sprint(n))
			again := *r
			p.Append(&again)
		case different:
			want = append(want, "different "+fmt.Sprint(n))
			r.Value[len(r.Value)/2] ^= 1
		case swapped:
			first, second := later[n]
			if !second {
				want = append(want, "out_of_order "+fmt.Sprint(n))
				later[n+keys] = r
				return
			}
			p.Append(r)
			r = first
		}
		p.Append(r)
	})
	p.Flush()
	slices.Sort(want)
	return want
}

// found returns kind and id of the lines of a report.
func found(report []world.Reported) (got []string) {
	for _, l := range report {
		got = append(got, l.Kind+" "+l.ID)
	}
	slices.Sort(got)
	return got
}

// missed fails unless both are the same.
func missed(t *testing.T, got, want []string) {
	t.Helper()
	if slices.Equal(got, want) {
		return
	}
	t.Errorf("%d defects are reported, %d were planted", len(got), len(want))
	for _, list := range []struct {
		name      string
		of, other []string
	}{{"not reported", want, got}, {"not planted", got, want}} {
		shown := 0
		for _, d := range list.of {
			if _, ok := slices.BinarySearch(list.other, d); !ok && shown < 10 {
				shown++
				t.Errorf("%s: %s", list.name, d)
			}
		}
	}
}

func TestReconcileFindsPlantedDefects(t *testing.T) {
	world.Parallel(t)
	const rows, keys, each = 20_000, 100, 25
	w := world.New(t, world.Newest(t), nil)
	topic := w.Kafka().CreateTopic("order", 3, nil)
	fillOutbox(w, rows, keys)
	want := plantDefects(w, topic, rows, keys, each, world.NewSeed(t))
	w.Postgres().ConfirmAll()

	r, report := w.Commands().Reconcile(false)
	missed(t, found(report), want)
	c := r.Total
	if r.Agree || c.Rows != rows || c.Records != rows || c.Missing != each || c.Duplicated != each || c.Different != each || c.OutOfOrder != each ||
		c.Unknown+c.OrderUnknown+c.Pruned+c.Foreign+c.Replayed+c.Repaired+c.Unpublishable != 0 {
		t.Errorf("%+v", r)
	}
	w.Commands().Repairs(each)
	c = w.Commands().Reconciled().Total
	if c.Missing != 0 || c.Duplicated != each || c.Different != each || c.OutOfOrder != each || c.OrderUnknown != 0 {
		t.Errorf("after the repair: %+v", c)
	}
}

func TestReconcileCommand(t *testing.T) {
	world.Parallel(t)
	w := world.New(t, world.Newest(t), nil)
	topic := w.Kafka().CreateTopic("order", 3, nil)
	fillOutbox(w, 300, 10)
	plantDefects(w, topic, 300, 10, 3, world.NewSeed(t))
	stop := w.Postgres().ConfirmAll()
	dir := t.TempDir()
	report, metrics := filepath.Join(dir, "report"), filepath.Join(dir, "walferry.prom")
	file := w.ConfigFile("")

	world.MustExit(t, 1, []string{"reconcile", "--config", file, "--report", "/dev/full"}, "--report")
	stdout, stderr := world.Walferry(t, "reconcile", "--config", file, "--json", "--report", report, "--metrics", metrics, "--dir", dir, "--memory", "1MiB").Exit(68)
	var results []reconcile.Result
	if err := json.Unmarshal([]byte(stdout), &results); err != nil || len(results) != 1 {
		t.Fatalf("%v: %s", err, stdout)
	}
	if c := results[0].Total; c.Missing != 3 || c.Duplicated != 3 || c.Different != 3 || c.OutOfOrder != 3 || results[0].Agree {
		t.Errorf("%s", stdout)
	}
	if !strings.Contains(stderr, "do not agree: shop") {
		t.Errorf("stderr: %s", stderr)
	}
	lines, err := os.Open(report)
	if err != nil {
		t.Fatal(err)
	}
	defer lines.Close()
	if n := len(world.ParseReport(t, lines)); n != 12 {
		t.Errorf("%d lines in the report, want 12", n)
	}
	text, err := os.ReadFile(metrics)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		`walferry_reconcile_rows{database="shop"} 300`, `walferry_reconcile_records{database="shop"} 300`, `walferry_reconcile_missing{database="shop"} 3`,
		`walferry_reconcile_duplicated{database="shop"} 3`, `walferry_reconcile_different{database="shop"} 3`, `walferry_reconcile_out_of_order{database="shop"} 3`,
		`walferry_reconcile_unknown{database="shop"} 0`, `walferry_reconcile_repaired{database="shop"} 0`, `walferry_reconcile_timestamp_seconds{database="shop"} 1`,
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("the metrics have no %s:\n%s", want, text)
		}
	}
	for _, data := range []string{"filler", "key 1"} { // of payloads and keys
		content, _ := os.ReadFile(report)
		if all := stdout + stderr + string(content) + string(text); strings.Contains(all, data) {
			t.Errorf("%q is shown", data)
		}
	}
	if _, stderr = world.Walferry(t, "reconcile", "--config", file, "--repair", "--max-repair", "2", "--metrics", metrics).Exit(1); !strings.Contains(stderr, "3 rows are missing, which is more than --max-repair 2") {
		t.Errorf("%s", stderr)
	}
	for _, want := range []string{`walferry_reconcile_success{database="shop"} 1`, `walferry_reconcile_missing{database="shop"} 3`} {
		if text, err = os.ReadFile(metrics); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%v: after a repair that was refused there is no %s in\n%s", err, want, text)
		}
	}
	if stdout, _ = world.Walferry(t, "reconcile", "--config", file, "--repair", "--metrics", metrics).Exit(68); !strings.Contains(stdout, "TABLES AND TOPICS DO NOT AGREE") {
		t.Errorf("%s", stdout)
	}
	if text, err = os.ReadFile(metrics); err != nil || !strings.Contains(string(text), `walferry_reconcile_missing{database="shop"} 0`) {
		t.Errorf("%v: after the repair the metrics are\n%s", err, text)
	}
	w.Exec("DELETE FROM outbox")
	if stdout, _ = world.Walferry(t, "reconcile", "--config", file).Exit(0); !strings.Contains(stdout, "tables and topics agree") {
		t.Errorf("%s", stdout)
	}
	stop()
	w.Postgres().WALEnd()
	if stdout, stderr = world.Walferry(t, "reconcile", "--config", file, "--timeout", "1s").Exit(1); stdout != "" || !strings.Contains(stderr, "nobody reads it (hint: start `walferry run") {
		t.Errorf("%s%s", stdout, stderr)
	}
	world.Walferry(t, "reconcile", "--config", file, "--memory", "1").Exit(64)
	world.Walferry(t, "reconcile", "--config", file, "--database", "nobody").Exit(64)
	world.Walferry(t, "reconcile", "--config", filepath.Join(dir, "absent")).Exit(78)
}
