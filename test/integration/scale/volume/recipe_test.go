package volume

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgerrcode"

	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/site"
)

// guide returns the blocks under a heading of a guide, each with its language first.
func guide(s *site.Site, name, heading string) (blocks [][]string) {
	page, err := os.ReadFile(repo.Path("docs/guides/" + name))
	s.Check(err)
	_, section, _ := strings.Cut(string(page), "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, found := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, found[1:])
	}
	return blocks
}

// commands returns the commands under a heading of a guide, without `walferry`.
func (s shop) commands(name, heading string, want int) (lines []string) {
	for _, block := range guide(s.Site, name, heading) {
		for _, found := range regexp.MustCompile(`(?m)^ *walferry ([^#\n]+)`).FindAllStringSubmatch(block[1], -1) {
			lines = append(lines, found[1])
		}
	}
	if len(lines) != want {
		s.T.Fatalf("got the commands %q under %q, want %d", lines, heading, want)
	}
	return lines
}

// recipe has the steps of the guide for partitioning.
type recipe struct{ limit, validate, check, replace, start, closeGap, dailyJob string }

func partitioningRecipe(s *site.Site) (r recipe) {
	steps := []*string{&r.limit, &r.validate, &r.check, &r.replace, &r.start, &r.closeGap, &r.dailyJob}
	blocks := guide(s, "migrations.md", "Partition the table")
	if len(blocks) != len(steps) {
		s.T.Fatalf("got %d blocks, want %d", len(blocks), len(steps))
	}
	for i, block := range blocks {
		*steps[i], _, _ = strings.Cut(strings.TrimPrefix(block[1], "walferry "), " # ")
	}
	return r
}

// replace follows a recipe until the table is replaced. Services write the events b1 and b2 before that, and b3 after it.
func (s shop) replace(r recipe) {
	s.migrate(r.limit)
	s.migrate(r.validate)
	s.streaming(func() { s.AwaitDo(0, r.check) })
	s.Write("b1", "b2")
	s.migrate(r.replace)
	s.Write("b3")
}

// partition follows a recipe, except for its daily job.
func (s shop) partition(r recipe) {
	s.replace(r)
	bridge := s.Run(strings.Fields(r.start)[1:]...)
	bridge.AwaitState("streaming")
	bridge.Stop()
	s.streaming(func() { s.closeGap(r.closeGap) })
}

// closeGap runs a command in which GAP stands for the open gap.
func (s shop) closeGap(command string) {
	gap := regexp.MustCompile(`gap-\d+-\d+`).FindString(s.Do(0, "checkpoint list"))
	s.Do(0, strings.Replace(command, "GAP", gap, 1), "closed "+gap)
}

// migrate runs a block of the guide, again after a lock timeout.
func (s shop) migrate(sql string) {
	s.T.Helper()
	site.Await(s.T, "the locks of a migration", func() error {
		conn := s.Connect()
		defer conn.Close(context.Background())
		_, err := conn.Exec(s.T.Context(), sql)
		if !match.SQLState(pgerrcode.LockNotAvailable)(err) {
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
	t.Run("age in the id", func(t *testing.T) { partitionBesideAWriter(t, site.Keys{}) })
	t.Run("age in walferry_order", func(t *testing.T) { partitionBesideAWriter(t, site.Keys{Table: "time_column: walferry_order"}) })
}

func partitionBesideAWriter(t *testing.T, age site.Keys) {
	t.Parallel()
	s := newShop(t, brokers.Kafka)
	s.Source.Keys.Database = "slot: $NAME, publication: walferry"
	s.SetUp(site.Keys{Database: "audit: true", Table: "order_column: walferry_order"}, age)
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
	r := partitioningRecipe(s.Site)
	s.partition(r)
	s.migrate(r.dailyJob)
	s.migrate(r.dailyJob)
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
	s.migrate(strings.Replace(r.dailyJob, "(1, 14)", "(1, 32)", 1))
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
	s.fill(10, "1 day")

	r := partitioningRecipe(s.Site)
	s.partition(r)
	doctor := s.Start("doctor")
	doctor.Wait()
	s.Exec(strings.Join(regexp.MustCompile(`ALTER TABLE \S+ OWNER TO \S+;`).FindAllString(doctor.Output(), -1), ""))
	s.fill(10, "8 days")
	s.Exec("GRANT CREATE ON SCHEMA public TO " + s.Name)
	s.migrate("SET ROLE " + s.Name + ";" + r.dailyJob)

	s.fill(1, "-13 days")
	s.streaming(func() {
		s.AwaitQuery("14", "SELECT count(*) FROM outbox")
		s.AwaitDo(0, "status")
	})
	s.AwaitQuery("0", "SELECT count(*) FROM outbox_default")
}

func TestPartitioningRefusesRandomIDs(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	s.Exec("CREATE TABLE outbox (id uuid PRIMARY KEY); INSERT INTO outbox SELECT gen_random_uuid() FROM generate_series(1, 100)")
	if _, err := s.Connect().Exec(t.Context(), partitioningRecipe(s).limit); err == nil || !strings.Contains(err.Error(), "UUIDv7") {
		t.Errorf("got %v, want a refusal, because the constraint would reject new rows", err)
	}
}
