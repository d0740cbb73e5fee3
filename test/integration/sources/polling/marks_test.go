package polling

import (
	"reflect"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

const plain = "columns: {aggregatetype: '', aggregateid: '', type: ''}, "

func TestTablesAsPeopleHaveThem(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec(`CREATE TYPE state AS ENUM ('new', 'retry', 'done', 'failed');
		CREATE TABLE outbox_events (id serial PRIMARY KEY, topic text, payload json, status state, created_at timestamptz DEFAULT now());
		INSERT INTO outbox_events (topic, payload, status) VALUES ('a', '1', 'done'), ('a', '2', 'new'), ('a', '3', 'failed'), ('a', '4', NULL), ('a', '5', 'retry');
		CREATE TABLE local_message (id bigint, payload text, status smallint, created_at timestamp);
		INSERT INTO local_message VALUES (2, '7', NULL), (1, '6', 0), (3, '8', 1);
		CREATE TABLE parts (id int, payload text, sent boolean NOT NULL DEFAULT false) PARTITION BY HASH (id);
		CREATE TABLE p0 PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 0); CREATE TABLE p1 PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 1);
		INSERT INTO parts SELECT n, n FROM generate_series(9, 12) n`)
	tables := []string{
		plain + "table: outbox_events, topic: '{topic}', progress: {by: status, pending: [new, retry], sent: done}",
		plain + "table: local_message, progress: {by: status, pending: 0, null_is_pending: true, sent: 1}",
		plain + "table: parts, progress: {by: boolean}",
	}
	w.configure(strings.Replace(tables[0], "done", "dome", 1)).Do(1, "init", `invalid input value for enum state: "dome"`, "correct progress.pending")
	w.configure(plain+"table: outbox_events").Do(1, "init", "name it in outbox.progress")
	w.configure(tables...).Do(0, "init", "2 rows of table", `CREATE INDEX CONCURRENTLY ON "public"."outbox_events" ("id") WHERE ("status" = 'new' OR "status" = 'retry')`)
	w.run()
	w.expect("2 5 6 7 9 10 11 12")
	w.AwaitQuery("done,done,failed,done 1,1,1 4", `SELECT concat_ws(' ', (SELECT string_agg(status::text, ',' ORDER BY id) FROM outbox_events),
		(SELECT string_agg(status::text, ',') FROM local_message), (SELECT count(*) FROM parts WHERE sent))`)
	w.Do(1, "doctor", `2 rows of table "public"."outbox_events" are neither pending nor sent`)
}

// A service holds the row while it is published, and then changes it. That version was not published, so it must not be marked.
func TestChangedRowIsPublishedAgain(t *testing.T) {
	each(t, []way{byStatus, ways[4]}, func(t *testing.T, way way) {
		w := toFile(site.New(t)).setUp(way.keys)
		w.Exec(insert(1))
		service := w.session("BEGIN; UPDATE outbox SET payload = '3'")
		p := w.run()
		w.expect("1")
		w.Exec(insert(2))
		w.expect("1 2")
		awaitReason(t, p, "cannot be marked")
		service.do("COMMIT")
		w.expect("1 2 3")
		w.AwaitQuery("0", "SELECT count(*) FROM outbox t WHERE to_jsonb(t)->>'status' IS DISTINCT FROM 'sent'")
		site.Await(t, "readiness", func() error { return isReady(p) })
	})
}

func TestLockedTableIsNotReady(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(bySnapshot.keys)
	p := w.run()
	migration := w.session("BEGIN; LOCK outbox;" + insert(1))
	awaitReason(t, p, "is locked")
	migration.do("COMMIT")
	w.expect("1")
}

func TestMarkWithoutEffectStops(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(byStatus.keys)
	w.Exec(`CREATE FUNCTION undo() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN OLD; END';
		CREATE TRIGGER undo BEFORE UPDATE ON outbox FOR EACH ROW EXECUTE FUNCTION undo();` + insert(1))
	w.Do(1, "run", "still pending after they were marked")
}

// The database's settings would print each of these values in another way.
func TestRecordsAreThoseOfTheWAL(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec(`CREATE DOMAIN blob AS bytea; CREATE TABLE outbox (id int, payload blob, at timestamptz, f float8, i interval, b bytea, e text, n text, sent boolean);
		ALTER DATABASE ` + w.Name + ` SET TimeZone = 'Asia/Tokyo'; ALTER DATABASE ` + w.Name + ` SET DateStyle = 'German';
		ALTER DATABASE ` + w.Name + ` SET bytea_output = 'escape'; ALTER DATABASE ` + w.Name + ` SET IntervalStyle = 'iso_8601';
		ALTER DATABASE ` + w.Name + ` SET extra_float_digits = -9; ALTER TABLE outbox REPLICA IDENTITY FULL`)
	const keys = plain + "headers: {at: at, f: f, i: i, b: b, e: e, n: n}"
	wal := w.sink + "\ndatabases: [{name: wal, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox, topic: $NAME, " + keys + "}]}]"
	w.Configure(wal)
	w.Do(0, "init")
	w.Exec(`INSERT INTO outbox VALUES (1, 'größe'::bytea, '2026-03-01 10:00:00.5+00', 0.1234567890123, '1 day 2 hours', '\x00ff', '', NULL)`)
	p := w.run()
	want := w.awaitCount(1)[0]
	p.Stop()
	w.Do(0, "drop --yes")
	w.setUp(keys + ", progress: {by: boolean}").run()
	delete(want.Headers, "walferry-position")
	if got := w.awaitCount(2)[1]; !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestNotifyStartsAPoll(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.poll = "interval: 1m, notify: \"it's new\""
	w.setUp(bySnapshot.keys).run()
	w.AwaitQuery("1", "SELECT count(*) FROM pg_stat_activity WHERE datname = $1 AND query LIKE 'listen%' AND state = 'idle'", w.Name)
	for _, want := range []string{"1", "1 1", "1 1 1"} { // without the NOTIFY, the third would take longer than a test waits
		w.Exec(insert(1))
		w.expect(want)
	}
}
