package connection

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// refuseWALFunctions makes the functions of the WAL fail in a database, with a code, or else because they do not exist.
func refuseWALFunctions(s *site.Site, code string) {
	for _, name := range []string{"pg_current_wal_lsn", "pg_current_wal_insert_lsn", "pg_current_wal_flush_lsn"} {
		s.Exec(fmt.Sprintf("ALTER FUNCTION %s RENAME TO real_%[1]s", name))
		if code != "" {
			s.Exec(fmt.Sprintf(`CREATE FUNCTION pg_catalog.%s() RETURNS pg_lsn LANGUAGE plpgsql
				AS $$ BEGIN RAISE 'WAL control functions cannot be executed' USING ERRCODE = '%s'; END $$`, name, code))
		}
	}
}

func TestEachCommandOfAPollerWorksWithoutTheFunctionsOfTheWAL(t *testing.T) {
	t.Parallel()
	for code, source := range map[string]site.Source{"55000": site.Polling, "": site.Marking} {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			d := &site.Deployment{Site: site.New(t), Source: source}
			d.Broker = brokers.Kafka(d.Site)
			d.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", "walferry_"+d.Name)
			refuseWALFunctions(d.Site, code)
			d.Do(0, "config new --source poll --brokers localhost:9092 --dsn "+d.DSN)
			d.SetUp(site.Keys{Database: "audit: true", Table: "on_poison: dead_letter", Sink: "max_record: 4KiB"})
			run := d.Run()
			d.Write("a1", "b1!!!", "a2")
			d.Expect("a1 a2")
			d.AwaitDo(0, "dlq list", d.IDOf("b1!!!"))
			d.Do(0, "dlq show")
			d.Do(1, "dlq retry")
			d.Do(0, "dlq discard "+d.IDOf("b1!!!"))
			d.Exec("DELETE FROM outbox WHERE aggregateid = 'b'")
			for _, command := range []string{
				"config validate", "init", "status", "pause", "resume", "reload", "dlq purge",
				"find --key a", "find " + d.IDOf("a1"), "reconcile", "reconcile --repair", "repair --dry-run", "repair --yes",
				"replay --from-table", "replay --from-table --since 1h --to stdout", "replay --from-table --key a --dry-run",
				"audit", "prune --keep 1s --dry-run", "settle --assume-delivered",
			} {
				p := d.Start(strings.Fields(command)...)
				if code := p.Wait(); code != 0 {
					t.Errorf("%s exits with %d:\n%s", command, code, p.Output())
				}
			}
			d.Start("doctor").Wait()
			d.Do(0, "reconcile --json", `"lsn": "0/0"`)
			d.Do(0, "prune --keep 1s")
			run.Stop()
			d.Do(0, "drop --yes", "an unknown amount of WAL")
			for _, refusal := range []string{"WAL control functions", "pg_current_wal"} {
				if strings.Contains(d.Said(), refusal) {
					t.Errorf("a command has printed the refusal:\n%s", d.Said())
				}
			}
		})
	}
}
