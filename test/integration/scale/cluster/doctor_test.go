package cluster

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// runStatements runs the statements that doctor has printed, if they start with prefix.
func (d deployment) runStatements(printed, prefix string) {
	for _, found := range regexp.MustCompile(`(?m)^ +psql +(`+prefix+`.*)`).FindAllStringSubmatch(printed, -1) {
		d.Exec(found[1])
	}
}

func TestOneRestartMakesRoomForFiftyDatabases(t *testing.T) {
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_replication_slots": "10", "max_wal_senders": "10"}})
	d := deploy(t, pg, 50, brokers.JetStream)
	d.configure("postgres", fromWAL+", audit: true, retain: {max_bytes: 1GiB}")

	// A database that has what it needs is not blamed for the others.
	d.Do(0, "init --database "+d.Name)
	printed := d.Do(1, "doctor", "each of 50 databases\n", "each of 49 databases: "+d.databases[1].Name)
	expectCount(t, printed, "SET max_replication_slots = 101;", 2)
	expectCount(t, printed, "SET max_wal_senders = 101;", 1)
	expectCount(t, printed, "raise max_connections", 1)
	if t.Failed() {
		return
	}
	d.runStatements(printed, "ALTER SYSTEM")
	d.Exec("ALTER SYSTEM SET max_connections = " + regexp.MustCompile(`raise max_connections to (\d+)`).FindStringSubmatch(printed)[1])
	d.Check(pg.Restart(t.Context()))

	expectCount(t, d.Do(0, "init"), "warning", 0)
	d.awaitAudits(d.lead())
	standby := d.Run()
	awaitCount(standby, "/readyz", " ready role=standby", 50)
	standby.Stop()
	expectCount(t, standby.Output(), "SQLSTATE 53300", 0)
	for _, s := range d.databases {
		s.Exec(site.InsertOutbox, "a", `"a1"`)
	}
	d.Expect(strings.Repeat("a1 ", 50))
	printed = d.Do(0, "doctor")
	expectCount(t, printed, "ALTER SYSTEM", 0)
	expectCount(t, printed, "the dsn names a superuser", 1)
}

func TestDoctorCountsTheSlotsOfOthersAndNotThoseOfPolling(t *testing.T) {
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_replication_slots": "3"}})
	d := deploy(t, pg, 3, brokers.JetStream)
	d.Exec("SELECT pg_create_physical_replication_slot('standby')")
	d.configure("postgres", fromWAL)
	d.Do(1, "doctor", "1 of 3 replication slots are in use, and the server needs 5")

	world.ReplaceInFile(t, d.Path, "slot: "+d.Name+", publication: p", "source: poll")
	d.Do(0, "init")
	d.Do(0, "doctor", "all 3 replication slots are in use, and the server needs 4")
}

func TestASilentServerLeavesTheOthersTheirTime(t *testing.T) {
	pg := site.Postgres(t, servers.PostgresOptions{})
	d := deploy(t, pg, 2, brokers.JetStream)
	d.configure("postgres", fromWAL)
	d.Do(0, "init")
	world.ReplaceInFile(t, d.Path, fmt.Sprintf("127.0.0.1:%d/%s", pg.Port(), d.Name), servers.SilentAddr(t)+"/"+d.Name)
	d.Do(1, "doctor --timeout 5s", "agrees with the slot")
}

func TestDoctorPrintsAFindingOnceFor500Tables(t *testing.T) {
	d := deploy(t, largePostgres(t), 1, brokers.JetStream)
	d.createSchemas(500)
	d.Exec(`ALTER SCHEMA s500 RENAME TO "Zoe-1"`)
	d.configure("postgres", fromSchemas)
	d.Do(0, "init")
	printed := d.Do(0, "doctor", "the same for 499 more tables")
	if lines := strings.Count(printed, "\n"); lines > 60 {
		t.Fatalf("got %d lines", lines)
	}
	d.runStatements(printed, "BEGIN")
	expectCount(t, d.Do(0, "doctor --json"), `"payload type"`, 499)

	// A warning keeps the statement for each table.
	d.Exec("CREATE ROLE web_anon")
	for i := range 10 {
		d.Exec(fmt.Sprintf("GRANT USAGE ON SCHEMA s%d TO web_anon; GRANT SELECT ON s%[1]d.outbox TO web_anon", i+1))
	}
	printed = d.Do(1, "doctor", "the same for 9 more tables")
	expectCount(t, printed, "is open to", 1)
	d.runStatements(printed, "REVOKE")
	d.Do(0, "doctor")
}
