package replay

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/commands/prune"
	"github.com/walferry/walferry/internal/commands/reconcile"
	"github.com/walferry/walferry/internal/commands/resend"
	delivered "github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// polled returns a world whose table a polling relay has read. It has that many sent rows, one of them without a status, and two pending ones.
func polled(t *testing.T, admin string, sent int) *world.World {
	t.Helper()
	w := world.Bare(t, admin, "", nil)
	w.Cfg.Databases[0].Outbox[0].TimeColumn = "created_at"
	w.Exec(`CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order', aggregateid text DEFAULT 'k', payload json,
		status text DEFAULT 'pending', created_at timestamptz DEFAULT now() - interval '30 days')`)
	w.Exec(`INSERT INTO outbox (payload) SELECT '"sent"' FROM generate_series(1, $1::int)`, sent)
	w.Exec(`UPDATE outbox SET status = CASE WHEN id > 1 THEN 'sent' END`)
	w.Exec(`INSERT INTO outbox (payload) VALUES ('1'), ('2')`)
	return w
}

func mustHaveValues(w *world.World, want string) {
	w.T.Helper()
	var got []string
	for _, r := range w.Records() {
		got = append(got, string(r.Value))
	}
	if strings.Join(got, " ") != want {
		w.T.Errorf("the topics have %.200s, want %s", strings.Join(got, " "), want)
	}
}

func mustLeaveOut(w *world.World, rows int) {
	w.T.Helper()
	w.Postgres().WALEnd()
	if r, _ := w.Commands().Reconcile(true); r.Verdict != reconcile.Agree || r.Total.LeftOut != int64(rows) || r.Total.Repaired != 0 {
		w.T.Errorf("reconcile --repair: %s, %+v; want %d rows left out", r.Verdict, r.Total, rows)
	}
}

func TestInitPointsToTheConditionOfABackfill(t *testing.T) {
	world.Parallel(t)
	w := polled(t, world.Newest(t), 4)
	relay, topic := w.Kafka().Publisher(), w.Kafka().CreateTopic("order", 1, nil)
	for range 4 {
		relay.Append(&kgo.Record{Topic: topic, Value: []byte("relayed")})
	}
	relay.Flush()
	path := w.ConfigFile("")
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{nil, 64, `column "status" of public.outbox`},
		{[]string{"--backfill"}, 1, "4 records without an id"},
		{[]string{"--where", "true"}, 64, "--where needs --backfill"},
		{[]string{"--backfill", "--where", " "}, 64, "--where needs --backfill and a condition"},
		{[]string{"--backfill", "--where", "state = 'pending'"}, 1, `column "state" does not exist`},
		{[]string{"--backfill", "--where", "id > 4) OR (true"}, 1, "the condition does not fit"},
		{[]string{"--backfill", "--where", "id > 4;"}, 1, "the condition does not fit"},
	} {
		if _, stderr := world.Walferry(t, append([]string{"init", "--config", path}, c.args...)...).Exit(c.code); !strings.Contains(stderr, c.says) {
			t.Errorf("init %s says %s, want %s", c.args, stderr, c.says)
		}
	}
	stdout, _ := world.Walferry(t, "init", "--config", path, "--backfill", "--where", "status LIKE 'pend%' -- not sent").Exit(0)
	if !strings.Contains(stdout, "leaves out 4 rows") {
		t.Errorf("init says %s", stdout)
	}
	mustHaveValues(w, "relayed relayed relayed relayed 1 2")
}

func TestRowsThatABackfillHasLeftOut(t *testing.T) {
	world.Parallel(t)
	for name, c := range map[string]struct {
		admin func(*testing.T) string
		sent  int
		later string // what the rows must survive
	}{
		"by content":     {world.Oldest, 4, "UPDATE outbox SET status = 'archived' WHERE id <= 4; ALTER TABLE outbox ALTER id TYPE bigint"},
		"by transaction": {world.Newest, delivered.MaxNamed + 1, "ALTER TABLE outbox DROP status"},
	} {
		t.Run(name, func(t *testing.T) {
			w := polled(t, c.admin(t), c.sent)
			world.Walferry(t, "init", "--config", w.ConfigFile(""), "--backfill", "--where", "status = 'pending'").Exit(0)
			w.Exec(c.later)
			w.Exec("ALTER PUBLICATION walferry DROP TABLE outbox") // a gap, after which every row is a candidate
			w.Exec("INSERT INTO outbox (payload) VALUES ('3')")
			w.Exec("ALTER PUBLICATION walferry ADD TABLE outbox")
			w.Commands().Recover()
			r := w.Run("")
			r.AwaitState(monitor.Streaming)
			w.Exec("INSERT INTO outbox (payload) VALUES ('4')")
			mustLeaveOut(w, c.sent)

			w.Postgres().WALEnd()
			o, leftOut := w.Commands().PruneOptions(), int64(0)
			o.DryRun = true
			o.Pruned = func(r prune.Result) {
				for _, rows := range r.Reasons {
					if rows.Reason == "left_out" {
						leftOut += rows.Rows
					}
				}
			}
			if err := prune.Run(t.Context(), o); err != nil || leftOut < int64(c.sent) {
				t.Errorf("prune would keep %d of the %d rows that are left out: %v", leftOut, c.sent, err)
			}
			if _, all := w.Commands().Doctor(0); !strings.Contains(all, "note left-out rows: ") {
				t.Errorf("doctor says %s", all)
			}
			w.Postgres().WALEnd()
			if err := resend.Settle(t.Context(), resend.Options{DB: w.Commands().PruneOptions().DB, Timeout: time.Minute, Say: func(string) {}}); err != nil {
				t.Fatal(err)
			}
			mustLeaveOut(w, c.sent)
			if err := w.Commands().PruneTo(w.Commands().PruneOptions(), "/"); err != nil {
				t.Error(err)
			}
			mustHaveValues(w, "1 2 3 4")
		})
	}
}

// A replay makes up for a wrong condition. The record of the rows is in Postgres here.
func TestAReplayPublishesRowsThatWereLeftOut(t *testing.T) {
	world.Parallel(t)
	w := polled(t, world.Newest(t), 1)
	w.Cfg.Sink.File = filepath.Join(t.TempDir(), "events")
	path := world.WriteFile(t, fmt.Sprintf("databases: [{name: shop, dsn: %q, slot: %s, publication: walferry, outbox: [{table: outbox, topic: %[2]s.order}]}]\n"+
		"sink: {file: %q}\nstate: {store: postgres}\n", w.DSN(), w.Prefix, w.Cfg.Sink.File))
	world.Walferry(t, "init", "--config", path, "--backfill", "--where", "id = 3").Exit(0)
	mustHaveValues(w, "2")
	world.Walferry(t, "replay", "--config", path, "--from-table", "--in-place").Exit(0)
	mustHaveValues(w, `2 "sent" 1 2`)
}
