package volume

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/table"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// sortedRows is so many that even their keys do not fit into work_mem.
const sortedRows = 20_000

// fillBackwards inserts rows of 1 KB with one key. Their order is the reverse of their places.
func (s shop) fillBackwards() {
	s.Exec(`INSERT INTO outbox (aggregateid, payload, walferry_order)
		SELECT 'k', to_json(rpad(i::text, 1000)), now() + i * interval '1 ms' FROM generate_series($1::int, 1, -1) i`, sortedRows)
}

// expectBackwards checks that the events of fillBackwards were published once, and in their order.
func (s shop) expectBackwards() {
	s.T.Helper()
	messages := s.Broker.Messages()
	for i, m := range messages {
		if m.Text() != fmt.Sprint(i+1) {
			s.T.Fatalf("event %d is %s", i+1, m.Text())
		}
	}
	if len(messages) != sortedRows {
		s.T.Errorf("got %d events, want %d", len(messages), sortedRows)
	}
}

func TestPostgresSortsNoPayload(t *testing.T) {
	t.Parallel()
	for name, sql := range map[string]string{"plain": shopTable, "partitioned": shopTable + shopPartitions} {
		for _, commitTimes := range []string{"off", "on"} {
			t.Run(name+", commit times "+commitTimes, func(t *testing.T) {
				settings := map[string]string{"work_mem": "1MB", "track_commit_timestamp": commitTimes}
				on := site.On(t, site.PostgresOf(t, "18", servers.PostgresOptions{Settings: settings}))
				s := shop{&site.Deployment{Site: on, Source: site.WAL, Broker: brokers.Kafka(on)}}
				s.Exec(sql)
				s.fillBackwards()
				s.Use(site.Keys{Table: "order_column: walferry_order"})
				for _, command := range []string{"init --backfill", "replay --from-table --dry-run"} {
					got := costOf(s.Site, func() { s.Do(0, command) }).tempBytes / sortedRows
					if got == 0 || got > 64 {
						t.Errorf("%s: got %d temporary bytes for a row, want 1 to 64", command, got)
					}
				}
				s.expectBackwards()
			})
		}
	}
}

func TestTheHintAtTheLimitOfTemporaryFilesHelps(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Exec(shopTable)
	s.fillBackwards()
	s.Use(site.Keys{Table: "order_column: walferry_order"})
	s.Exec("ALTER ROLE postgres SET temp_file_limit = '100kB'")
	s.Do(1, "init --backfill", "64 bytes for each row")
	advice := regexp.MustCompile(`ALTER ROLE .* 'SIZE'`).FindString(s.Said())
	s.Exec(strings.Replace(advice, "SIZE", fmt.Sprint(64*sortedRows, "B"), 1))
	s.Do(0, "init --backfill")
	s.expectBackwards()
}

// A row is fetched from its own partition and table, however these are divided.
func TestEachKindOfPartitionIsReadInOrder(t *testing.T) {
	t.Parallel()
	const rows = 3000
	hashedInto := func(parent string, n int) (sql string) {
		for i := range n {
			sql += fmt.Sprintf("; CREATE TABLE %s_%d PARTITION OF %[1]s FOR VALUES WITH (MODULUS %[3]d, REMAINDER %[2]d)", parent, i, n)
		}
		return sql
	}
	hashed := func(parent string) string { return hashedInto(parent, 10) }
	tables := []struct {
		name, partitions string
		wholeRows        bool // Postgres cannot find the partition of a row cheaply
	}{
		{name: "plain"},
		{name: "by_order", partitions: "PARTITION BY HASH (n)" + hashed("by_order")},
		{name: "by_text", partitions: "PARTITION BY HASH (tenant)" + hashed("by_text")},
		{name: "two_levels", partitions: `PARTITION BY LIST (mood);
			CREATE TABLE two_levels_null PARTITION OF two_levels FOR VALUES IN (NULL);
			CREATE TABLE two_levels_rest PARTITION OF two_levels DEFAULT PARTITION BY HASH (tenant)` + hashed("two_levels_rest")},
		{name: "by_expression", partitions: "PARTITION BY HASH ((n / 2))" + hashed("by_expression"), wholeRows: true},
		{name: "many", partitions: "PARTITION BY HASH (n)" + hashedInto("many", 101), wholeRows: true},
		{name: "by_two", partitions: "PARTITION BY HASH (n, tenant)" + hashed("by_two"), wholeRows: true},
		{name: "by_domain", partitions: "PARTITION BY HASH (temper)" + hashed("by_domain"), wholeRows: true},
	}
	for _, version := range []string{"14", servers.NewestPostgres} {
		t.Run(version, func(t *testing.T) {
			s := site.On(t, site.PostgresOf(t, version, servers.PostgresOptions{Settings: map[string]string{"work_mem": "1MB", "autovacuum": "off"}}))
			s.Exec("CREATE TYPE mood AS ENUM ('a', 'b'); CREATE DOMAIN temper AS mood; CREATE ROLE reader LOGIN")
			s.Exec("ALTER ROLE reader SET random_page_cost = 1000") // a scan for each row would look cheaper than a fetch
			for i, c := range tables {
				s.Exec(fmt.Sprintf("CREATE TABLE %s (id text, n int, tenant varchar(9), mood mood, temper temper) %s", c.name, c.partitions))
				s.Exec(fmt.Sprintf(`INSERT INTO %s SELECT rpad(n::text, 1500), n, nullif(i %% 50, 0), mood, mood
					FROM generate_series(%d, 1, -1) i, cast(i * 10 + %d AS int) n, cast((ARRAY['a', 'b', NULL])[i %% 3 + 1] AS mood) mood`, c.name, rows, i))
				s.Exec("GRANT SELECT ON " + c.name + " TO reader") // but not on its partitions
			}
			check := func(queries []table.Query, wholeRows bool) {
				t.Helper()
				limit := 200 * rows * len(queries)
				if wholeRows {
					limit *= 10
				}
				s.Exec(fmt.Sprintf("ALTER ROLE reader SET temp_file_limit = '%dB'", limit))
				snapshot := snapshotAs(s, "reader")
				defer snapshot.Close(t.Context())
				var got []int
				s.Check(snapshot.ReadAll(t.Context(), queries, func(row *table.Row, _ *table.RowError) error {
					n, err := strconv.Atoi(strings.TrimSpace(string(row.Event.ID)))
					got = append(got, n)
					return err
				}))
				what := fmt.Sprintf("%s and %d more", queries[0].Table.Name, len(queries)-1)
				if !slices.IsSorted(got) || len(slices.Compact(got)) != rows*len(queries) {
					t.Errorf("%s: got %d rows, which begin with %v", what, len(got), got[:min(len(got), 20)])
				}
				var pages int
				s.Check(snapshot.With(func(conn *pgx.Conn) error {
					return conn.QueryRow(t.Context(), "SELECT sum(pg_stat_get_xact_blocks_fetched(relid)) FROM pg_stat_user_tables").Scan(&pages)
				}))
				// A key may be NULL, so its partition is one more place to look.
				if pages == 0 || pages > 3*len(got) {
					t.Errorf("%s: got %d pages for %d rows, want at most 3 for each", what, pages, len(got))
				}
				if fetched := pages >= len(got); fetched == wholeRows {
					t.Errorf("%s: got %d pages for %d rows, want a sort of whole rows: %t", what, pages, len(got), wholeRows)
				}
			}
			var all, byPlace []table.Query
			for _, c := range tables {
				q := queryOf(c.name, "n")
				check([]table.Query{q}, c.wholeRows)
				all = append(all, q)
				if !c.wholeRows {
					byPlace = append(byPlace, q)
				}
			}
			check(byPlace, false)
			check(all, true)
		})
	}
}

// Postgres stores the rows of a FETCH, and would write them to disk if it had expanded their values.
func TestLargePayloadsOfSeveralTablesNeedNoTemporaryFile(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	var queries []table.Query
	for _, name := range []string{"outbox_a", "outbox_b"} {
		s.Exec("CREATE TABLE " + name + " AS SELECT n AS id, to_json(repeat('x', 100000)) AS payload FROM generate_series(1, 100) n")
		q := queryOf(name, "")
		q.Table.Columns[decode.RolePayload].Name = "payload"
		queries = append(queries, q)
	}
	s.expectNoTemporaryFiles(func() {
		snapshot := snapshotOf(s.Site)
		defer snapshot.Close(t.Context())
		if got := len(readRows(s.Site, snapshot, queries...)); got != 200 {
			t.Errorf("got %d rows, want 200", got)
		}
	})
}
