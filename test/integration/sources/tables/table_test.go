package tables

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/world"
)

// ids returns the ids of the rows of a query, in their order, with a space between them.
func ids(t *testing.T, s *table.Snapshot, q table.Query) string {
	t.Helper()
	var all []string
	err := s.Read(t.Context(), q, func(r *table.Row) error {
		all = append(all, string(r.Event.ID))
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	n, err := s.Count(t.Context(), q)
	if err != nil || n != int64(len(all)) {
		t.Errorf("count %d, %v, of %d rows", n, err, len(all))
	}
	return strings.Join(all, " ")
}

// A row that is read from the table becomes the record that the WAL has made of it.
func TestRowsOfATableAreWhatTheWALCarries(t *testing.T) {
	world.Parallel(t)
	types := []struct{ name, values string }{
		{"text", `('') , ('🐘 \x00 \N'), (NULL)`},
		{"json", `('{ "b" :1,	"a":2, "nul": "\u0000" }'), (NULL)`},
		{"jsonb", `('{"b": 1,   "a": 2, "a": 3}'), ('1e400'), ('null')`},
		{"bytea", `('\x00ff5c'), (''), (NULL)`},
		{"cloud_event", `('\x00ff5c')`},
		{"character(9)", `('äöü')`},
		{"float8", `(0.1), (1e-300), ('Infinity'), (0.30000000000000004)`},
		{"numeric", `('NaN'), ('0.10000')`},
		{"timestamptz", `('2024-03-31 02:30:00.123456+02'), ('infinity'), ('4713-01-01 BC')`},
		{"interval", `('1 year 2 mons -3 days 04:05:06.789')`},
		{"date", `('2024-02-29'), ('-infinity')`},
		{"text[]", `('{"a,b","",NULL,"\"quoted\""}')`},
	}
	world.OnEveryPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", func(c *config.Config) {
			world.Outboxes(len(types))(c)
			for i := range c.Databases[0].Outbox {
				c.Databases[0].Outbox[i].Headers = map[string]string{"kind": "type"}
			}
		})
		w.Exec("CREATE DOMAIN protobuf AS bytea; CREATE DOMAIN cloud_event AS protobuf NOT NULL")
		w.Exec(fmt.Sprintf(`ALTER DATABASE %s SET DateStyle = 'German'; ALTER DATABASE %[1]s SET TimeZone = 'Asia/Tokyo';
			ALTER DATABASE %[1]s SET IntervalStyle = 'sql_standard'; ALTER DATABASE %[1]s SET bytea_output = 'escape'; ALTER DATABASE %[1]s SET extra_float_digits = -15`, w.Prefix))
		for i, typ := range types {
			w.Exec(fmt.Sprintf("CREATE TABLE outbox_%d (n int GENERATED ALWAYS AS IDENTITY, id uuid DEFAULT gen_random_uuid(), aggregatetype text DEFAULT 'order', aggregateid timestamptz DEFAULT now(), type text DEFAULT 'T', payload %s)", i, typ.name))
		}
		w.Setup()
		for i, typ := range types {
			w.Exec(fmt.Sprintf("INSERT INTO outbox_%d (payload) VALUES %s", i, typ.values))
		}
		w.DrainAll()
		published := map[string]string{}
		for _, r := range w.Records() {
			published[world.Header(r, "id")] = fmt.Sprintf("%q %q %t %s", r.Key, r.Value, r.Value == nil, world.Header(r, "kind"))
		}
		s, found := w.Postgres().Snapshot(""), 0
		for i, typ := range types {
			q := w.Postgres().Querying(i)
			q.OrderColumn = "n"
			if err := s.Read(t.Context(), q, func(r *table.Row) error {
				found++
				e := r.Event
				value := e.Payload
				if e.PayloadHex && e.Payload != nil {
					value = unhex(t, e.Payload)
				}
				if got, want := fmt.Sprintf("%q %q %t %s", e.AggregateID, value, e.Payload == nil, e.Type), published[string(e.ID)]; got != want {
					t.Errorf("%s: the table has %s, the topic %s", typ.name, got, want)
				}
				if e.Source != i || e.Position != (event.Position{}) || r.XID < 3 || r.CTID == "" || r.TableOID == 0 {
					t.Errorf("%s: %+v", typ.name, r)
				}
				return route.New(route.Config{Sources: slices.Repeat([]route.Source{{Topic: route.MustTemplate("t")}}, len(types)), MaxRecord: 1 << 20}).Fill(t.Context(), &route.Message{}, &e)
			}); err != nil {
				t.Error(err)
			}
		}
		if found != len(published) || found == 0 {
			t.Errorf("%d rows, %d records", found, len(published))
		}
	})
}

func unhex(t *testing.T, digits []byte) []byte {
	t.Helper()
	var b []byte
	if _, err := fmt.Sscanf(strings.TrimPrefix(string(digits), `\x`), "%x", &b); err != nil && len(digits) > 2 {
		t.Fatalf("%s: %v", digits, err)
	}
	return b
}

// What is asked for by a transaction ID are the rows of that and later transactions, those of savepoints too, whatever the
// order of commits; a snapshot stays what it is.
func TestASnapshotReadsSinceATransaction(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", world.Outboxes(1))
		w.Exec("CREATE TABLE outbox_0 (id text, aggregatetype text DEFAULT 'order', aggregateid text DEFAULT 'k', type text, payload text, n int)")
		w.Setup()
		insert := func(conn *pgx.Conn, id string, n int) {
			t.Helper()
			if _, err := conn.Exec(t.Context(), "INSERT INTO outbox_0 (id, n) VALUES ($1, $2)", id, n); err != nil {
				t.Fatal(err)
			}
		}
		insert(w.Conn, "first", 9)
		long, err := pgx.Connect(t.Context(), world.DSNOf(t, w.Admin, w.Prefix))
		if err != nil {
			t.Fatal(err)
		}
		defer long.Close(t.Context())
		for _, sql := range []string{"BEGIN", "SELECT pg_current_xact_id()", "SAVEPOINT a"} {
			if _, err := long.Exec(t.Context(), sql); err != nil {
				t.Fatal(err)
			}
		}
		insert(w.Conn, "meanwhile", 8)
		bound := w.Query("SELECT pg_snapshot_xmin(pg_current_snapshot())::text")
		insert(long, "savepoint", 7) // its transaction ID is higher than that of "meanwhile", that of its transaction lower
		if _, err := long.Exec(t.Context(), "RELEASE a; INSERT INTO outbox_0 (id, n) VALUES ('top', 6), ('top 2', 5)"); err != nil {
			t.Fatal(err)
		}
		before := w.Postgres().Snapshot("")
		if _, err := long.Exec(t.Context(), "COMMIT"); err != nil {
			t.Fatal(err)
		}
		w.Exec("DELETE FROM outbox_0 WHERE id = 'first'")
		s, q := w.Postgres().Snapshot(""), w.Postgres().Querying(0)
		if got, want := ids(t, before, q), "first meanwhile"; got != want {
			t.Errorf("before the commit: %q, want %q", got, want)
		}
		if got, want := ids(t, s, q), "top top 2 meanwhile savepoint"; got != want || s.Order(q) != table.ByXID {
			t.Errorf("all: %q %v, want %q", got, s.Order(q), want)
		}
		if _, err := fmt.Sscan(bound, &q.Since); err != nil {
			t.Fatal(err)
		}
		if got, want := ids(t, s, q), "top top 2 meanwhile savepoint"; got != want {
			t.Errorf("since %s: %q, want %q", bound, got, want)
		}
		q.OrderColumn = "n"
		if got, want := ids(t, s, q), "top 2 top savepoint meanwhile"; got != want || s.Order(q) != table.ByColumn {
			t.Errorf("by column: %q, want %q", got, want)
		}
		w.Exec("INSERT INTO outbox_0 (id) VALUES ('later')")
		w.Exec("VACUUM FREEZE outbox_0")
		s = w.Postgres().Snapshot("")
		q.OrderColumn = ""
		if got, want := ids(t, s, q), "top top 2 meanwhile savepoint later"; got != want {
			t.Errorf("frozen: %q, want %q", got, want)
		}
		q.Since++
		if got, want := ids(t, s, q), "meanwhile savepoint later"; got != want {
			t.Errorf("since the next transaction: %q, want %q", got, want)
		}
		stop := errors.New("stop")
		if err := s.Read(t.Context(), q, func(*table.Row) error { return stop }); !errors.Is(err, stop) {
			t.Errorf("got %v, want the visitor's error", err)
		}
		if got := ids(t, s, q); got != "meanwhile savepoint later" {
			t.Errorf("after a Read that was ended: %q", got)
		}
		w.Exec("INSERT INTO outbox_0 (id, aggregateid) VALUES ('bad', NULL)")
		err = w.Postgres().Snapshot("").Read(t.Context(), q, func(*table.Row) error { return nil })
		if e, ok := errors.AsType[*table.RowError](err); !ok || e.Column != "aggregateid" || e.ID != "bad" || !strings.Contains(err.Error(), `id "bad"`) {
			t.Errorf("got %v, want a RowError", err)
		}
	})
}

// The rows of partitions are those of the root, those of tables that inherit are not.
func TestASnapshotOfARoot(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.PartitionedWorld(t, admin)
		events := w.Numbered("outbox", 5, 14)
		q := w.Postgres().Querying(0)
		q.OrderColumn = "n"
		var want []string
		for _, e := range events {
			want = append(want, e.ID)
		}
		if got := ids(t, w.Postgres().Snapshot(""), q); got != strings.Join(want, " ") {
			t.Errorf("of partitions: %s, want %s", got, want)
		}
		parent := world.New(t, admin, nil)
		parent.Exec("CREATE TABLE child () INHERITS (outbox)")
		parent.Exec("INSERT INTO child (aggregatetype, aggregateid, type) VALUES ('order', 'k', 'T')")
		one := parent.Order("k", "1")
		if got := ids(t, parent.Postgres().Snapshot(""), parent.Postgres().Querying(0)); got != one[0].ID {
			t.Errorf("with a table that inherits: %q, want %q", got, one[0].ID)
		}
	})
}

// Who may not see every row is told which right is missing.
func TestASnapshotNeedsSELECT(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		w.Order("k", "1")
		role := w.Prefix + "_reader"
		w.Exec("CREATE ROLE " + role + " LOGIN")
		t.Cleanup(func() { w.Postgres().DropRole(role) })
		super := w.Cfg.Databases[0].DSN
		w.Cfg.Databases[0].DSN = config.Secret(strings.Replace(string(super), "user=postgres", "user="+role, 1))
		refused := func(want string) {
			t.Helper()
			_, err := w.Postgres().Snapshot("").Count(t.Context(), w.Postgres().Querying(0))
			read := w.Postgres().Snapshot("").Read(t.Context(), w.Postgres().Querying(0), func(*table.Row) error { return nil })
			for _, err := range []error{err, read} {
				if e, ok := errors.AsType[*hint.Error](err); !ok || !strings.HasPrefix(e.Hint, want) {
					t.Errorf("got %v, want the hint %q", err, want)
				}
			}
		}
		refused(`GRANT SELECT ON "public"."outbox" TO "` + role + `"`)
		w.Exec("GRANT SELECT ON outbox TO " + role)
		w.Exec("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
		refused(`ALTER ROLE "` + role + `" BYPASSRLS`)
		w.Exec("ALTER TABLE outbox DISABLE ROW LEVEL SECURITY")
		if n, err := w.Postgres().Snapshot("").Count(t.Context(), w.Postgres().Querying(0)); n != 1 || err != nil {
			t.Errorf("%d rows, %v", n, err)
		}
	})
}

// A transaction ID in a row has no epoch. That of the snapshot is given to it, or the one before where it would be of the future.
func TestTransactionIDsAreGivenTheirEpoch(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", nil)
		const epoch = 1 << 32
		for _, c := range []struct{ xid, next, want int64 }{
			{3, 4, 3},
			{700, 701, 700},
			{700, 700 + epoch, 700},
			{700, 701 + epoch, 700 + epoch}, // next itself is not visible
			{epoch - 1, epoch, epoch - 1},
			{epoch - 1, 3 + epoch, epoch - 1},
			{3, 3 + epoch, 3},
			{3, 4 + epoch, 3 + epoch},
			{epoch - 1, epoch + 1<<31, epoch - 1},
			{epoch - 1, 2 * epoch, 2*epoch - 1},
			{1 << 31, 3*epoch + 1<<31, 2*epoch + 1<<31},
			{1 << 31, 3*epoch + 1<<31 + 1, 3*epoch + 1<<31},
			{2, 3 * epoch, 2},
			{1, 3 * epoch, 1},
		} {
			sql := fmt.Sprintf("SELECT (%s)::text FROM (VALUES ('%d'::xid)) AS t(xmin), (VALUES (%d::bigint)) AS x(n)", table.FullXID("t.xmin", "x.n"), c.xid, c.next)
			if got := w.Query(sql); got != fmt.Sprint(c.want) {
				t.Errorf("transaction ID %d before %d is %s, want %d", c.xid, c.next, got, c.want)
			}
		}
		for _, c := range []struct{ xid, next, want int64 }{ // one that runs may be newer
			{700, 701 + epoch, 700 + epoch},
			{701, 701 + epoch, 701 + epoch},
			{950, 701 + epoch, 950 + epoch},
			{950, 701, 950},
			{epoch - 1, 3 + epoch, epoch - 1},
			{3, 2*epoch - 1, 3 + 2*epoch},
		} {
			sql := fmt.Sprintf("SELECT (%s)::text FROM (VALUES ('%d'::xid)) AS t(xmin), (VALUES (%d::bigint)) AS x(n)", table.RunningXID("t.xmin", "x.n"), c.xid, c.next)
			if got := w.Query(sql); got != fmt.Sprint(c.want) {
				t.Errorf("running transaction %d beside %d is %s, want %d", c.xid, c.next, got, c.want)
			}
		}
		full := w.Query("SELECT pg_current_xact_id()::text")
		if got := w.Query("SELECT ("+table.FullXID("$1::text::xid", "(1 + $2::text::bigint)")+")::text", full, full); got != full {
			t.Errorf("%s became %s", full, got)
		}
	})
}

func TestUpdatesOfATableAreCounted(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		for _, w := range []*world.World{world.New(t, admin, nil), world.PartitionedWorld(t, admin)} {
			count := func(want int64) (reset string) {
				t.Helper()
				world.Await(t, "the statistics", func() error { // those of Postgres 14 are late
					s := w.Postgres().Snapshot("")
					defer s.Close(t.Context())
					var n int64
					var err error
					if n, reset, err = s.Updates(t.Context(), w.Postgres().Querying(0)); err == nil && n != want {
						err = fmt.Errorf("%d updates, want %d", n, want)
					}
					return err
				})
				return reset
			}
			if w.Query("SELECT relkind::text FROM pg_class WHERE oid = 'outbox'::regclass") == "p" {
				w.Numbered("outbox", 9, 11)
			} else {
				w.Insert("1", "{}")
				w.Insert("2", "{}")
				w.Insert("3", "{}")
			}
			w.Exec("DELETE FROM outbox WHERE ctid = (SELECT max(ctid) FROM outbox)")
			count(0)
			w.Postgres().Update("UPDATE outbox SET type = 'U'")
			w.Exec(count(2))
			count(0)
		}
	})
}
