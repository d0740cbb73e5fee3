package integration

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/bridge"
	delivered "github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/ops/prune"
	"github.com/walferry/walferry/internal/ops/reconcile"
)

// polled returns a world whose table a polling relay has read. It has that many sent rows, one of them without a status, and two pending ones.
func polled(t *testing.T, admin string, sent int) *world {
	t.Helper()
	w := bareWorld(t, admin, "", nil)
	w.cfg.Databases[0].Outbox[0].TimeColumn = "created_at"
	w.exec(`CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order', aggregateid text DEFAULT 'k', payload json,
		status text DEFAULT 'pending', created_at timestamptz DEFAULT now() - interval '30 days')`)
	w.exec(`INSERT INTO outbox (payload) SELECT '"sent"' FROM generate_series(1, $1::int)`, sent)
	w.exec(`UPDATE outbox SET status = CASE WHEN id > 1 THEN 'sent' END`)
	w.exec(`INSERT INTO outbox (payload) VALUES ('1'), ('2')`)
	return w
}

func (w *world) mustHaveValues(want string) {
	w.t.Helper()
	var got []string
	for _, r := range w.records() {
		got = append(got, string(r.Value))
	}
	if strings.Join(got, " ") != want {
		w.t.Errorf("the topics have %.200s, want %s", strings.Join(got, " "), want)
	}
}

func (w *world) mustLeaveOut(rows int) {
	w.t.Helper()
	w.walEnd()
	if r, _ := w.reconcile(true); r.Verdict != reconcile.Agree || r.Total.LeftOut != int64(rows) || r.Total.Repaired != 0 {
		w.t.Errorf("reconcile --repair: %s, %+v; want %d rows left out", r.Verdict, r.Total, rows)
	}
}

func TestInitPointsToTheConditionOfABackfill(t *testing.T) {
	w := polled(t, newest(t), 4)
	relay, topic := w.publisher(), w.createTopic("order", 1, nil)
	for range 4 {
		relay.append(&kgo.Record{Topic: topic, Value: []byte("relayed")})
	}
	relay.flush()
	path := w.configFile("")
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
		if _, stderr := walferry(t, append([]string{"init", "--config", path}, c.args...)...).exit(c.code); !strings.Contains(stderr, c.says) {
			t.Errorf("init %s says %s, want %s", c.args, stderr, c.says)
		}
	}
	stdout, _ := walferry(t, "init", "--config", path, "--backfill", "--where", "status LIKE 'pend%' -- not sent").exit(0)
	if !strings.Contains(stdout, "leaves out 4 rows") {
		t.Errorf("init says %s", stdout)
	}
	w.mustHaveValues("relayed relayed relayed relayed 1 2")
}

func TestRowsThatABackfillHasLeftOut(t *testing.T) {
	for name, c := range map[string]struct {
		admin func(*testing.T) string
		sent  int
		later string // what the rows must survive
	}{
		"by content":     {oldest, 4, "UPDATE outbox SET status = 'archived' WHERE id <= 4; ALTER TABLE outbox ALTER id TYPE bigint"},
		"by transaction": {newest, delivered.MaxNamed + 1, "ALTER TABLE outbox DROP status"},
	} {
		t.Run(name, func(t *testing.T) {
			w := polled(t, c.admin(t), c.sent)
			walferry(t, "init", "--config", w.configFile(""), "--backfill", "--where", "status = 'pending'").exit(0)
			w.exec(c.later)
			w.exec("ALTER PUBLICATION walferry DROP TABLE outbox") // a gap, after which every row is a candidate
			w.exec("INSERT INTO outbox (payload) VALUES ('3')")
			w.exec("ALTER PUBLICATION walferry ADD TABLE outbox")
			w.recover()
			r := w.run("")
			r.awaitState(bridge.Streaming)
			w.exec("INSERT INTO outbox (payload) VALUES ('4')")
			w.mustLeaveOut(c.sent)

			w.walEnd()
			mustSay(t, asError(t, prune.Run(t.Context(), w.pruneOptions())), bridge.Fatal, fmt.Sprintf("left out %d rows", c.sent), "settle --assume-delivered")
			if _, all := w.doctor(0); !strings.Contains(all, "note left-out rows: ") {
				t.Errorf("doctor says %s", all)
			}
			w.walEnd()
			if err := prune.AssumeDelivered(t.Context(), w.pruneOptions()); err != nil {
				t.Fatal(err)
			}
			w.mustLeaveOut(c.sent)
			if err := w.pruneTo(w.pruneOptions(), "/"); err != nil {
				t.Error(err)
			}
			w.mustHaveValues("1 2 3 4")
		})
	}
}

// A replay makes up for a wrong condition. The record of the rows is in Postgres here.
func TestAReplayPublishesRowsThatWereLeftOut(t *testing.T) {
	w := polled(t, newest(t), 1)
	w.cfg.Sink.File = filepath.Join(t.TempDir(), "events")
	path := writeFile(t, fmt.Sprintf("databases: [{name: shop, dsn: %q, slot: %s, publication: walferry, outbox: [{table: outbox, topic: %[2]s.order}]}]\n"+
		"sink: {file: %q}\nstate: {store: postgres}\n", w.dsn(), w.prefix, w.cfg.Sink.File))
	walferry(t, "init", "--config", path, "--backfill", "--where", "id = 3").exit(0)
	w.mustHaveValues("2")
	walferry(t, "replay", "--config", path, "--from-table", "--in-place").exit(0)
	w.mustHaveValues(`2 "sent" 1 2`)
}
