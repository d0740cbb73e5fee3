package doctor

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/wiring"
)

// demandOf returns the demand on the login of the first entry.
func demandOf(t *testing.T, yaml string) demand {
	t.Helper()
	cfg, err := config.Parse("test.yaml", []byte("kafka: {brokers: ['127.0.0.1:9092']}\n"+yaml), nil)
	if err != nil {
		t.Fatal(err)
	}
	login, err := cfg.Databases[0].ConnConfig()
	if err != nil {
		t.Fatal(err)
	}
	return demandOn(clientsOf(wiring.Process{}, cfg), login)
}

func TestTheManualHasTheConnectionsThatDoctorCounts(t *testing.T) {
	page, err := os.ReadFile("../../../docs/guides/providers.md")
	if err != nil {
		t.Fatal(err)
	}
	for source, keys := range map[string]string{"the WAL": "slot: s, publication: p, retain: {max_bytes: 1GiB}", "polling": "source: poll"} {
		for place, state := range map[string]string{"the broker": "", "Postgres": "state: {store: postgres}"} {
			c := demandOf(t, "databases: [{name: a, dsn: 'postgres://u@h/a', audit: true, keep: 1h, outbox: [{table: outbox}], "+keys+"}]\n"+state).role
			row := fmt.Sprintf("| %s | %s | %d | %d | %d | %d |", source, place, c.Rest, c.Peak, c.Standby, c.Limit())
			if !strings.Contains(string(page), row) {
				t.Errorf("providers.md lacks the row\n%s", row)
			}
		}
	}
}

func TestEachLimitCountsTheEntriesThatItAppliesTo(t *testing.T) {
	yaml := "databases:\n"
	for i, dsn := range []string{"u@h/a", "u@h/b", "u@h/c", "v@h/a", "u@h:5433/a", "u@other/a"} {
		yaml += fmt.Sprintf("- {name: e%d, slot: s%[1]d, publication: p, dsn: 'postgres://%s', outbox: [{table: outbox}]}\n", i, dsn)
	}
	d := demandOf(t, yaml)
	if got, want := [3]int{d.role.Rest, d.database.Rest, d.server.Rest}, [3]int{6, 4, 8}; got != want {
		t.Errorf("role, database and server: got %v connections at rest, want %v", got, want)
	}
	if got, want := strings.Join(d.slots.Streamed, " "), "s0 s1 s2 s3"; got != want {
		t.Errorf("got the slots %s, want %s", got, want)
	}
}
