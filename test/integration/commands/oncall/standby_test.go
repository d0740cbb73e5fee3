package oncall

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/certs"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

// requirePasswords lets only the administrator in without one. kind is host or hostssl.
func (s *scene) requirePasswords(kind string) {
	rules := "host all,replication postgres 127.0.0.1/32 trust\n" + kind + " all all 127.0.0.1/32 scram-sha-256\n"
	s.Check(os.WriteFile(filepath.Join(s.pg.DataDir(), "pg_hba.conf"), []byte(rules), 0o600))
	s.Check(s.pg.SetConf(s.T.Context(), nil))
}

func TestAStandbySurvivesWhatItsLeaderSurvives(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change, says string
		polls        bool
	}{
		"a new password":        {"PASSWORD 'two'", "28P01", false},
		"the same with polling": {"PASSWORD 'two'", "28P01", true},
		"no login":              {"NOLOGIN", "28000", false},
		"no replication":        {"NOREPLICATION", "42501", false},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, options{polls: c.polls})
			s.requirePasswords("host")
			file := certs.SecretFile(t, secret)
			s.edit("password: "+secret, "password_file: "+file)
			leader := s.lead()
			s.Env = []string{"PGAPPNAME=second"}
			standby := s.Run()
			standby.AwaitState("standby")

			s.Exec("ALTER ROLE " + s.Name + " " + c.change)
			site.Await(t, "the standby to be refused", func() error {
				s.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'second'")
				if !standby.Ended() && !strings.Contains(statusOf(standby).LastError, c.says) {
					return errors.New("it is not")
				}
				return nil
			})
			s.Do(1, "run", c.says) // a login that has never worked

			s.Exec("ALTER ROLE " + s.Name + " LOGIN REPLICATION PASSWORD 'two'")
			world.ReplacePassword(t, file, "two")
			standby.AwaitState("standby")
			leader.Stop()
			standby.AwaitState("streaming")
		})
	}
}

func TestAReloadWithAWrongPasswordKeepsBothInstances(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	s.requirePasswords("host")
	leader := s.lead()
	standby := s.Run()
	standby.AwaitState("standby")
	s.edit("password: "+secret, "password: wrong")
	for _, p := range []*site.Process{leader, standby} {
		p.Reload("failed")
		p.AwaitOutput("28P01")
	}
	s.write("order")
	s.CaughtUp()
	leader.Stop()
	standby.AwaitState("streaming")
}

func TestTwoInstancesCauseNoErrorInPostgres(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]options{"wal": {}, "polling": {polls: true}, "state in Postgres": {stateInPostgres: true}} {
		t.Run(name, func(t *testing.T) {
			o.database = "audit: true, keep: 1h"
			s := newScene(t, o)
			expectNoError := s.watchLogs(s.pg)
			leader := s.lead()
			standby := s.Run()
			standby.AwaitState("standby")
			leader.AwaitState("streaming", "pruned:", "verified_rows:1")
			s.Do(0, "status")
			s.Do(0, "doctor")
			expectNoError()
		})
	}
}

func TestAnAuditBesideACommandCausesNoErrorInPostgres(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{database: "audit: true"})
	command := s.Connect()
	_, err := command.Exec(t.Context(), "SELECT pg_advisory_lock(hashtextextended('walferry audit shop/' || $1, 0))", s.Name)
	s.Check(err)
	s.Exec("ALTER ROLE " + s.Name + " SET log_statement = 'all'")
	expectNoError := s.watchLogs(s.pg)
	bridge := s.lead()
	site.Await(t, "two attempts to take the lock", func() error {
		log, err := os.ReadFile(s.pg.LogFile())
		if strings.Count(string(log), "'walferry audit ") < 2 {
			return errors.New("there are fewer")
		}
		return err
	})
	if report := statusOf(bridge).Audit; report != nil && !report.Time.IsZero() {
		t.Errorf("got the audit %v while a command has the lock", report)
	}
	s.Check(command.Close(t.Context()))
	bridge.AwaitState("streaming", "verified_rows:1")
	expectNoError()
}

func TestARestartOfPostgresBreaksOneSession(t *testing.T) {
	t.Parallel()
	s := newScene(t, options{})
	all := []*site.Process{s.lead(), s.Run()}
	all[1].AwaitState("standby")
	count := func(metric string) (sum int) {
		for _, p := range all {
			n, err := strconv.Atoi(p.Metric(metric + `{class="retry",database="shop"}`))
			s.Check(err)
			sum += n
		}
		return sum
	}
	s.Check(s.pg.Stop("fast"))
	site.Await(t, "more attempts than the alert allows", func() error {
		if n := count("walferry_session_restarts_total"); n <= 5 {
			return errors.New(strconv.Itoa(n))
		}
		return nil
	})
	s.Check(s.pg.Start(t.Context()))
	for want := 1; want <= 3; want++ {
		s.CaughtUp()
		if got := count("walferry_sessions_broken_total"); got != want {
			t.Errorf("got %d broken sessions, want %d", got, want)
		}
		s.Exec("SELECT pg_terminate_backend($1, 10000)", s.walsender())
	}
}
