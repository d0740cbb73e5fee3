package oncall

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// pair is a scene whose Postgres has a standby server, with the settings of docs/guides/high-availability.md.
type pair struct {
	*scene
	standby *servers.PG
}

var copiesSlots = servers.StandbyOptions{Slot: "standby1", SyncSlots: true, Settings: map[string]string{"synchronized_standby_slots": ""}}

func primaryOf(t *testing.T, version string) *servers.PG {
	return site.PostgresOf(t, version, servers.PostgresOptions{Settings: map[string]string{"wal_keep_size": "128MB", "max_slot_wal_keep_size": "50GB"}})
}

// addStandbyServer adds a standby server to the scene's Postgres, and to the DSN in its file.
func (s *scene) addStandbyServer(o servers.StandbyOptions) *servers.PG {
	standby, err := s.pg.Standby(s.T.Context(), o)
	s.Check(err)
	s.T.Cleanup(func() { _ = standby.Close() })
	s.edit(addressOf(s.pg), addressOf(s.pg)+","+addressOf(standby))
	return standby
}

func withStandby(s *scene) *pair {
	s.Exec("SELECT pg_current_xact_id(), pg_switch_wal()") // the slots are older than the standby server
	p := &pair{s, s.addStandbyServer(copiesSlots)}
	p.synchronize()
	return p
}

func addressOf(pg *servers.PG) string { return fmt.Sprint("127.0.0.1:", pg.Port()) }

func (p *pair) synchronize() {
	p.Check(p.pg.SetConf(p.T.Context(), map[string]string{"synchronized_standby_slots": copiesSlots.Slot}))
}

// switchOver leaves the new primary's synchronized_standby_slots empty.
func (p *pair) switchOver() {
	p.Check(p.pg.SwitchOver(p.T.Context(), p.standby, copiesSlots))
	p.pg, p.standby = p.standby, p.pg
	p.DSN = p.pg.DSN(p.Name)
	p.Exec("SELECT") // ends the session of Site.Query
}

func (p *pair) onStandby() *site.Site { return &site.Site{T: p.T, DSN: p.standby.DSN("postgres")} }

// unsafe returns the line of the standby server's gauge with a value.
func (p *pair) unsafe(value int) string {
	return fmt.Sprintf("walferry_failover_unsafe{database=\"shop\",server=%q} %d\n", addressOf(p.standby), value)
}

var (
	dropsLeftovers = regexp.MustCompile(`SELECT pg_catalog.pg_drop_replication_slot\(slot_name\)[^;]*;`)
	advancesSlot   = regexp.MustCompile(`SELECT [^;\n]*pg_log_standby_snapshot[^;]*;`)
)

// awaitCopy follows doctor's advice for a pending copy, until the copy is complete.
func (p *pair) awaitCopy() {
	p.T.Helper()
	site.Await(p.T, "the copy of the slot", func() error {
		doctor := p.Start("doctor")
		doctor.Wait()
		if strings.Contains(doctor.Output(), addressOf(p.standby)+" has a copy of slot") {
			return nil
		}
		p.Exec(advancesSlot.FindString(doctor.Output()))
		p.Check(p.standby.SetConf(p.T.Context(), nil)) // it then looks at the primary's slots at once
		return fmt.Errorf("doctor says %q", regexp.MustCompile(addressOf(p.standby)+".*").FindString(doctor.Output()))
	})
}

// dropLeftovers runs doctor's statement on both servers. It must do nothing on the primary.
func (p *pair) dropLeftovers() {
	p.T.Helper()
	const slots = "SELECT array_agg(slot_name ORDER BY slot_name) FROM pg_replication_slots WHERE failover"
	statement := dropsLeftovers.FindString(p.Do(1, "doctor", "run this on "+addressOf(p.standby)))
	before := p.Query(slots)
	p.Exec(statement)
	p.AwaitQuery(before, slots)
	p.onStandby().Exec(statement)
	p.onStandby().AwaitQuery("", slots+" AND NOT synced")
}

// watchLogs returns a function that fails the test if a server has logged an error meanwhile.
func (s *scene) watchLogs(all ...*servers.PG) (expectNoError func()) {
	logOf := func(pg *servers.PG) string {
		text, err := os.ReadFile(pg.LogFile())
		s.Check(err)
		return string(text)
	}
	seen := map[*servers.PG]int{}
	for _, pg := range all {
		seen[pg] = len(logOf(pg))
	}
	return func() {
		s.T.Helper()
		for pg, length := range seen {
			for _, line := range regexp.MustCompile(`.* (WARNING|ERROR|FATAL): .*`).FindAllString(logOf(pg)[length:], 5) {
				s.T.Errorf("%s has logged: %s", addressOf(pg), line)
			}
		}
	}
}
