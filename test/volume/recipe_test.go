package volume

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/replication"
)

// partitioningRecipe returns the blocks of the guide, each with its language first.
func partitioningRecipe(s *site.Site) (blocks [][]string) {
	page, err := os.ReadFile("../../docs/guides/migrations.md")
	s.Check(err)
	_, section, _ := strings.Cut(string(page), "# Partition the table\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, found := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, found[1:])
	}
	return blocks
}

// migrate runs a block of the guide, again after a lock timeout.
func (s shop) migrate(sql string) {
	s.T.Helper()
	site.Await(s.T, "the locks of a migration", func() error {
		conn := s.Connect()
		defer conn.Close(context.Background())
		_, err := conn.Exec(s.T.Context(), sql)
		if !match.SQLState(replication.LockNotAvailable)(err) {
			s.Check(err)
		}
		return err
	})
}

// refuseScans fails each statement that has scanned rows in a transaction which locks writers out.
const refuseScans = `CREATE FUNCTION refuse_scans() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
		IF EXISTS (SELECT FROM pg_locks JOIN pg_class c ON c.oid = relation WHERE pid = pg_backend_pid() AND relname LIKE 'outbox%'
				AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))
			AND EXISTS (SELECT FROM pg_stat_xact_user_tables WHERE relname LIKE 'outbox%' AND seq_tup_read > 0) THEN
			RAISE 'writers wait for a scan';
		END IF;
	END $$;
	CREATE EVENT TRIGGER refuse_scans ON ddl_command_end EXECUTE FUNCTION refuse_scans()`

func TestPartitioningFailsNoInsertAndScansUnderNoLock(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Source.Keys.Database = "slot: $NAME, publication: walferry"
	s.SetUp(site.Keys{Database: "audit: true", Table: "order_column: walferry_order"})
	s.Exec("ALTER TABLE outbox ALTER aggregatetype SET DEFAULT 'order', ALTER type SET DEFAULT 'placed'")
	s.fill(deliveredRows, "1 day")
	s.deliver()
	s.Exec("CREATE ROLE service; GRANT INSERT ON outbox TO service;" + refuseScans)
	if _, err := s.Connect().Exec(t.Context(), "ALTER TABLE outbox ADD CHECK (aggregateid <> '')"); err == nil {
		t.Fatal("the test does not notice a scan under a lock")
	}

	writer := s.Connect()
	writing, stop := context.WithCancel(t.Context())
	failed := make(chan error, 1)
	go func() {
		_, err := writer.Exec(t.Context(), "SET ROLE service")
		for err == nil && writing.Err() == nil {
			_, err = writer.Exec(t.Context(), "INSERT INTO outbox (aggregateid, payload) SELECT $1, '1' FROM pg_sleep(0.002)", "w")
		}
		failed <- err
	}()
	blocks := partitioningRecipe(s.Site)
	for _, block := range blocks {
		if block[0] == "sql" {
			s.migrate(block[1])
		} else {
			s.Do(0, strings.TrimPrefix(block[1], "walferry "))
		}
	}
	s.migrate(blocks[len(blocks)-1][1]) // the daily job
	stop()
	s.Check(<-failed)

	s.AwaitQuery("0", "SELECT count(*) FROM outbox_default")
	for _, ahead := range []string{"6 days", "7 days", "13 days", "30 days"} {
		s.fill(1, "-"+ahead)
	}
	s.AwaitQuery("4 1", "SELECT count(DISTINCT tableoid) || ' ' || (SELECT count(*) FROM outbox_default) FROM outbox")
	s.streaming(func() { s.Do(0, "reconcile") })

	// The row in the default partition must not keep the job from creating the partitions of other days.
	s.Exec("DROP EVENT TRIGGER refuse_scans")
	s.migrate(strings.Replace(blocks[len(blocks)-1][1], "(1, 14)", "(1, 32)", 1))
	s.fill(1, "-31 days")
	s.AwaitQuery("1", "SELECT count(*) FROM outbox_default")
}

func TestKeepAndTheDailyJobWorkWithTheRoleOfInit(t *testing.T) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Source.Keys.Database = "slot: $NAME, publication: walferry"
	s.Exec(shopTable)
	admin := s.DSN
	s.DSN = s.DSNOf(s.Name)
	s.Use(withAudit, site.Keys{Database: "keep: 7d", Table: "order_column: walferry_order"})
	s.DSN = admin
	s.Do(0, "init --admin-dsn "+admin)
	s.fill(10, "8 days")
	s.fill(10, "1 day")

	blocks := partitioningRecipe(s.Site)
	dailyJob := blocks[len(blocks)-1][1]
	var said string
	for _, block := range blocks[:len(blocks)-1] {
		if block[0] == "sql" {
			s.migrate(block[1])
		} else {
			said = s.Do(0, strings.TrimPrefix(block[1], "walferry "), "OWNER TO")
		}
	}
	s.Exec(regexp.MustCompile(`ALTER TABLE .* OWNER TO \S+;`).FindString(said))
	s.Exec("GRANT CREATE ON SCHEMA public TO " + s.Name)
	s.migrate("SET ROLE " + s.Name + ";" + dailyJob)

	s.fill(1, "-13 days")
	s.streaming(func() {
		s.AwaitQuery("11", "SELECT count(*) FROM outbox")
		s.AwaitDo(0, "status")
	})
	s.AwaitQuery("0", "SELECT count(*) FROM outbox_default")
}

func TestPartitioningRefusesRandomIDs(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec("CREATE TABLE outbox (id uuid PRIMARY KEY); INSERT INTO outbox SELECT gen_random_uuid() FROM generate_series(1, 100)")
	if _, err := s.Connect().Exec(t.Context(), partitioningRecipe(s)[0][1]); err == nil || !strings.Contains(err.Error(), "UUIDv7") {
		t.Errorf("got %v, want a refusal, because the constraint would reject new rows", err)
	}
}
