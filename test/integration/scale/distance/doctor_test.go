package distance

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// changing matches what two runs of doctor may measure differently.
var changing = regexp.MustCompile(`[\d.]+ [KM]?i?B\b|[0-9A-F]+/[0-9A-F]+|\d+ seconds?|now`)

// findingsOf returns what doctor says about the databases, as JSON.
func (r *remote) findingsOf(flags ...string) (findings []string) {
	doctor := r.Start(append([]string{"doctor", "--json"}, flags...)...)
	doctor.Wait()
	var checks []map[string]any
	r.Check(json.Unmarshal([]byte(doctor.Stdout()), &checks))
	for _, check := range checks {
		if strings.HasPrefix(check["on"].(string), "database ") {
			findings = append(findings, changing.ReplaceAllString(fmt.Sprint(check), "…"))
		}
	}
	return findings
}

// Each entry has two slots. Postgres hides the allowed plugins from its role, so doctor copies a slot for that, and for retain.
func TestDoctorFindsTheSameWithSeveralEntriesAtOnce(t *testing.T) {
	t.Parallel()
	const entries = 6
	for name, c := range map[string]struct {
		spareSlots, roleLimit int
		least, most           int // connections at a time
	}{
		"with room":            {10, -1, 8, 5 * entries},
		"two spare slots":      {2, -1, 4, 10},
		"one spare slot":       {1, -1, 1, 5},
		"the documented limit": {10, entries*(11+3) + 3, 1, 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			settings := map[string]string{"max_connections": "150", "max_wal_senders": "20", "max_replication_slots": fmt.Sprint(2*entries + c.spareSlots)}
			r := newRemote(t, site.Postgres(t, servers.PostgresOptions{Settings: settings}), entries, brokers.Webhook)
			r.role = "ferry"
			r.setUp(site.Keys{Database: "retain: {max_bytes: 1GiB}"})
			r.Exec(fmt.Sprint("ALTER ROLE ferry CONNECTION LIMIT ", c.roleLimit))
			r.databases[2].Exec("DROP PUBLICATION p")

			var serial, together []string
			for _, s := range r.databases {
				serial = append(serial, r.findingsOf("--database", s.Name)...)
			}
			r.postgres.Set(2 * time.Millisecond)
			traffic := r.postgres.During(func() { together = r.findingsOf() })
			if got, want := strings.Join(together, "\n"), strings.Join(serial, "\n"); got != want || len(serial) < 5*entries {
				t.Errorf("got:\n%s\nwant:\n%s", got, want)
			}
			if got := traffic.MostAtOnce; got < c.least || got > c.most {
				t.Errorf("got %d connections at a time, want %d to %d", got, c.least, c.most)
			}
		})
	}
}

func TestDestinationsShareTheLimitOfARole(t *testing.T) {
	t.Parallel()
	r := newRemote(t, site.Postgres(t, servers.PostgresOptions{}), 4, brokers.Webhook)
	file := "databases:\n"
	for _, s := range r.databases {
		file += fmt.Sprintf("- {name: %s, dsn: '%s', slot: %[1]s, publication: p, outbox: [{table: outbox}], sink: {file: '%[3]s/events'}}\n",
			s.Name, r.dsn(s, "ferry"), s.Dir)
	}
	r.Configure(file)
	r.Do(0, "init --admin-dsn "+r.dsn(r.Site, "postgres"))
	r.Exec("ALTER ROLE ferry CONNECTION LIMIT 6")
	r.postgres.Set(2 * time.Millisecond)
	if said := strings.Join(r.findingsOf(), "\n"); strings.Contains(said, "too many connections") || !strings.Contains(said, "may have 6 connections") {
		t.Errorf("want only the warning about the limit:\n%s", said)
	}
}
