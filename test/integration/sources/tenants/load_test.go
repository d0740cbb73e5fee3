package tenants

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// signUp creates a tenant and writes an event, by migrations or from the template.
func (s *saas) signUp(tenant, text string, migrates bool) {
	if !migrates {
		s.as("app", "DROP SCHEMA IF EXISTS tenant_"+tenant+" CASCADE;"+cloneSQL(tenant)+emitSQL(tenant, text))
		return
	}
	s.as("app", "DROP SCHEMA IF EXISTS tenant_"+tenant+" CASCADE")
	s.as("app", "CREATE SCHEMA tenant_"+tenant)
	s.as("app", "CREATE TABLE tenant_"+tenant+".outbox "+strings.Replace(saasColumns, "payload json,", "", 1))
	s.as("app", "ALTER TABLE tenant_"+tenant+".outbox ADD payload json")
	s.as("app", emitSQL(tenant, text))
}

func TestAHundredTenantsComeAndGoUnderLoad(t *testing.T) {
	t.Parallel()
	// Each tenant is reset after lag more sign-ups, and dropped after as many again. Rounds follow the load, so that the bridge's checks, its
	// audit and keep run between all steps.
	const tenants, lag, eventsEachRound = 100, 12, 50
	began := time.Now()
	s := startSaaS(t, brokers.JetStream, "audit: true, keep: 1m", "busy", "quiet")
	s.as("app", "ALTER TABLE tenant_busy.outbox ADD n serial")
	load := s.Load("INSERT INTO tenant_busy.outbox (aggregatetype, aggregateid, payload, created_at) VALUES ('load', $1, $2, clock_timestamp())", 100)
	want := []string{"busy1", "quiet1", "quiet2"}
	commands := []string{"audit", "status", "reconcile", "repair --yes", "doctor", "prune --keep 1m"}
	command := s.Start("status")
	ran := 0
	for round := range tenants + 2*lag {
		for life, n := range []int{round, round - lag} {
			if 0 <= n && n < tenants {
				text := fmt.Sprintf("t%d.%d", n, life)
				s.signUp(fmt.Sprint(n), text, n>>life%2 == 0)
				want = append(want, text)
			}
		}
		if n := round - 2*lag; n >= 0 {
			s.as("app", fmt.Sprintf("DROP SCHEMA tenant_%d CASCADE", n))
		}
		written := s.Query("SELECT last_value FROM tenant_busy.outbox_n_seq")
		s.AwaitQuery("true", fmt.Sprintf("SELECT last_value >= %s + %d FROM tenant_busy.outbox_n_seq", written, eventsEachRound))
		if s.bridge.Ended() {
			t.Fatalf("the bridge has stopped in round %d:\n%s", round, s.bridge.Output())
		}
		keepHasRun := s.Query("SELECT count(*) FROM tenant_quiet.outbox") == "0"
		if command.Ended() && keepHasRun { // keep would give way to each command
			s.wantNoAlarm(command)
			command = s.Start(strings.Fields(commands[ran%len(commands)])...)
			ran++
		}
	}
	s.wantNoAlarm(command)
	s.wantRows("quiet", "0")
	s.signUp("quiet", "quiet2", false) // the other new tables may not outlive a run of keep
	// keep pauses four times as long as it has run, which on a busy machine is longer than site.Patience.
	due := time.Now().Add(4 * time.Since(began))
	site.Await(t, "a run of keep", func() error {
		if s.Query("SELECT count(*) FROM tenant_quiet.outbox") != "0" {
			return fmt.Errorf("it is due within %v", max(0, time.Until(due)).Round(time.Minute))
		}
		return nil
	})

	load.Prove(func() (payloads [][]byte) {
		for _, m := range s.Broker.Messages() {
			if m.Topic != s.Topic() {
				payloads = append(payloads, []byte(m.Value))
			}
		}
		return payloads
	})
	s.CaughtUp()
	got := map[string]int{}
	for _, m := range s.Broker.Messages() {
		got[m.Text()]++
	}
	for _, text := range want {
		if got[text] != 1 {
			t.Errorf("event %s was delivered %d times, want once", text, got[text])
		}
	}
	s.Do(0, "audit")
	s.Do(0, "status")
	log := s.bridge.Output()
	for _, line := range regexp.MustCompile(`.*"level":"(warn|error)".*`).FindAllString(log, -1) {
		t.Errorf("the bridge has logged %s", line)
	}
	t.Logf("%d events were delivered, and %d commands ran meanwhile", len(got), ran+1)
}

// wantNoAlarm waits for a command. It may only report a tenant that it has met between two migrations.
func (s *saas) wantNoAlarm(p *site.Process) {
	code := p.Wait()
	metMigration := code == 1 && strings.Contains(p.Output(), `no column "payload"`)
	if code != 0 && !metMigration {
		s.T.Errorf("%s: got exit code %d, want 0:\n%s", p.Cmd.Args[1:], code, p.Output())
	}
}
