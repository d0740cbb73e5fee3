package volume

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// These tests compare each cheap way to read a table with the sorted read of all its rows.

func snapshotOf(s *site.Site) *table.Snapshot { return snapshotAs(s, "postgres") }

func snapshotAs(s *site.Site, role string) *table.Snapshot {
	cfg, err := pgx.ParseConfig(s.DSNOf(role))
	s.Check(err)
	snapshot, err := table.Open(s.T.Context(), pg.To(cfg), "")
	s.Check(err)
	s.T.Cleanup(func() { snapshot.Close(s.T.Context()) })
	return snapshot
}

// queryOf selects the column id of a table.
func queryOf(name, orderColumn string) table.Query {
	columns := make(decode.Columns, len(decode.Roles))
	columns[decode.RoleID].Name = "id"
	return table.Query{Table: decode.Table{Schema: "public", Name: name, Columns: columns}, OrderColumn: orderColumn}
}

// readRows returns the rows of the queries. Their events are not valid.
func readRows(s *site.Site, snapshot *table.Snapshot, queries ...table.Query) (rows []table.Row) {
	s.T.Helper()
	s.Check(snapshot.ReadAll(s.T.Context(), queries, func(row *table.Row, _ *table.RowError) error {
		rows = append(rows, *row)
		return nil
	}))
	return rows
}

func expectSameRows(t *testing.T, what string, got, want []table.Row) {
	t.Helper()
	describe := func(r table.Row) string { return fmt.Sprint(r.TableOID, r.CTID, r.XID, r.Class, r.Unsent) }
	if len(got) != len(want) || len(want) == 0 {
		t.Fatalf("%s: got %d rows, want %d", what, len(got), len(want))
	}
	for i := range want {
		if describe(got[i]) != describe(want[i]) {
			t.Fatalf("%s: row %d is %s, want %s", what, i, describe(got[i]), describe(want[i]))
		}
	}
}

func byRank(rows []table.Row) []table.Row {
	return slices.SortedFunc(slices.Values(rows), func(a, b table.Row) int {
		first := table.RankOf(&a)
		second := table.RankOf(&b)
		return cmp.Or(bytes.Compare(first[:], second[:]), cmp.Compare(a.TableOID, b.TableOID), cmp.Compare(a.Tuple, b.Tuple))
	})
}

func TestCheapReadsHaveTheRowsAndTheOrderOfASortedRead(t *testing.T) {
	t.Parallel()
	for version, commitTimes := range map[string]string{"14": "off", "16": "on", servers.NewestPostgres: "on"} {
		t.Run(version, func(t *testing.T) {
			s := site.On(t, site.PostgresOf(t, version, servers.PostgresOptions{
				InitArgs: []string{"--encoding=WIN1252"},
				Settings: map[string]string{"track_commit_timestamp": commitTimes},
			}))
			s.Exec(`CREATE DOMAIN counter AS bigint;
				CREATE TABLE outbox (id text, n int, small smallint, big counter, zoned timestamptz, plain timestamp, day date, exact numeric)
					PARTITION BY HASH (n);
				CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0);
				CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 1);
				CREATE FUNCTION class_of(outbox) RETURNS text RETURN ($1.n % 3)::text`)
			const insert = `INSERT INTO outbox SELECT n, n, v, v * 1e15, at, at, at, v / 3.0
				FROM generate_series(1, 600) n, nullif(n * 7 % 11 - 5, 1) v, cast(date '2000-01-01' + v * 400 AS timestamp) at;`
			s.Exec(insert + insert + insert + "INSERT INTO outbox (id, zoned, day) VALUES (0, '-infinity', 'infinity')")
			s.Exec(insert + insert)
			s.Exec("DELETE FROM outbox WHERE n % 5 = 0")
			s.Exec("VACUUM outbox") // the later rows fill the holes
			since := uint64(number(s, "SELECT pg_current_xact_id()::text"))
			s.Exec("BEGIN;" + insert + "SAVEPOINT s;" + insert + "RELEASE s;" + insert + "COMMIT")

			check := func(orderColumn string) {
				snapshot := snapshotOf(s)
				q := queryOf("outbox", orderColumn)
				q.Class = "class_of(t)"
				all := readRows(s, snapshot, q)
				expectSameRows(t, "ranked by "+orderColumn, byRank(readRows(s, snapshot, table.Ranked([]table.Query{q})...)), all)

				var places table.Places
				some := slices.DeleteFunc(slices.Clone(all), func(r table.Row) bool { return r.TableOID != all[0].TableOID || r.Tuple%7 > 2 })
				for _, row := range some {
					places.Add(row.TableOID, row.Tuple)
				}
				expectSameRows(t, "narrowed", readRows(s, snapshot, places.Narrow([]table.Query{q})...), some)

				q.Since = since
				found, err := table.Locate(t.Context(), snapshot, q)
				s.Check(err)
				expectSameRows(t, "located", readRows(s, snapshot, found.Query), readRows(s, snapshot, q))
				if older := len(readRows(s, snapshot, found.NewestOlder)); found.Rows != 1800 || older != 960 {
					t.Errorf("got %d rows, and %d of the transaction before, want 1800 and 960", found.Rows, older)
				}
			}
			for _, column := range []string{"", "n", "small", "big", "zoned", "plain", "day", "exact", "id"} {
				check(column)
			}
			// Postgres cannot send this byte as UTF-8, so each read continues with a new cursor.
			s.Exec(fmt.Sprintf(`UPDATE outbox SET id = convert_from('\x81', 'WIN1252') WHERE n = 590 AND xmin::text::bigint >= %d`, since))
			check("n")
		})
	}
}

// age(xmin) is negative for such rows. The test writes their xmin into the table's file, where VACUUM would leave it.
func TestRowsThatAreOlderThanHalfAnEpochAreNoCandidates(t *testing.T) {
	t.Parallel()
	pg := site.PostgresOf(t, "17", servers.PostgresOptions{}) // the last version without checksums by default
	s := site.On(t, pg)
	next := uint32(number(s, "SELECT pg_current_xact_id()::text"))
	xmins := []uint32{1, 2, 3, next + 1000, 1 << 30, 1<<32 - 1}
	for i := range uint32(40) { // one of them is exactly 2^31 transactions old
		xmins = append(xmins, next+1<<31+i)
	}
	s.Exec(fmt.Sprintf("CREATE TABLE outbox AS SELECT generate_series(1, %d) AS id", len(xmins)))
	s.Exec("VACUUM FREEZE outbox")
	path := filepath.Join(pg.DataDir(), s.Query("SELECT pg_relation_filepath('outbox')"))
	s.Check(pg.Stop("fast"))
	page, err := os.ReadFile(path)
	s.Check(err)
	for i, xmin := range xmins {
		const rowBytes = 32 // rows fill a page from its end, and begin with their xmin
		binary.NativeEndian.PutUint32(page[len(page)-(i+1)*rowBytes:], xmin)
	}
	s.Check(os.WriteFile(path, page, 0o600))
	s.Check(pg.Start(t.Context()))
	s.Check(pg.WrapAround(t.Context()))
	s.Exec("INSERT INTO outbox VALUES (0)")

	snapshot := snapshotOf(s)
	s.Exec("SELECT pg_current_xact_id()") // age now counts from a later ID than the snapshot's xmax
	var want, got []uint64
	s.Check(snapshot.With(func(conn *pgx.Conn) error {
		return conn.QueryRow(t.Context(), "SELECT array(SELECT "+table.FullXID("xmin", table.SnapshotXmax)+" FROM public.outbox ORDER BY 1)").Scan(&want)
	}))
	q := queryOf("outbox", "")
	for _, row := range readRows(s, snapshot, q) {
		got = append(got, row.XID)
	}
	if !slices.Equal(got, want) || !slices.Contains(got, 1<<30) {
		t.Fatalf("got the transactions %v, want %v", got, want)
	}
	for i := 3; i < len(want); i++ {
		q.Since = want[i]
		found, err := table.Locate(t.Context(), snapshot, q)
		s.Check(err)
		if read := len(readRows(s, snapshot, found.Query)); read != len(want)-i || found.NewestOlderXID != want[i-1] {
			t.Errorf("since %d: got %d rows after %d, want %d after %d", q.Since, read, found.NewestOlderXID, len(want)-i, want[i-1])
		}
	}
}
