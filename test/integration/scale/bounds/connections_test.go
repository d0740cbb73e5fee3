package bounds

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// guest is a deployment with the audit and keep, whose role is no superuser. It has a server of its own, whose log has only refused
// and ended connections.
type guest struct {
	*site.Deployment
	pg *servers.PG
}

func newGuest(t *testing.T, source site.Source, broker func(*site.Site) site.Broker) guest {
	pg := site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"log_min_messages": "fatal"}})
	s := site.On(t, pg)
	s.Exec("CREATE ROLE guest LOGIN REPLICATION; ALTER DATABASE " + s.Name + " OWNER TO guest")
	g := guest{&site.Deployment{Site: s, Source: source, Broker: broker(s)}, pg}
	g.configure("1h")
	g.Do(0, "init")
	g.Broker.Listen()
	s.Exec("ALTER TABLE outbox ALTER id SET DEFAULT uuidv7(interval '-1 day')") // so that keep deletes each row
	return g
}

func (g guest) configure(keep string) {
	keys := "audit: true, keep: " + keep
	if !g.Source.Polls {
		keys += ", retain: {max_bytes: 1GiB}"
	}
	superuser := g.DSN
	g.DSN = g.DSNOf("guest")
	g.Use(site.Keys{Database: keys, Table: "on_poison: dead_letter"})
	g.DSN = superuser
}

func onEachSetUp(t *testing.T, test func(t *testing.T, g guest, atRest int)) {
	t.Parallel()
	for name, setUp := range map[string]struct {
		source site.Source
		broker func(*site.Site) site.Broker
		atRest int
	}{
		"wal":                     {site.WAL, brokers.JetStream, 2},
		"poll":                    {site.Polling, brokers.JetStream, 3},
		"wal, state in Postgres":  {site.WAL, brokers.Webhook, 4},
		"poll, state in Postgres": {site.Polling, brokers.Webhook, 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newGuest(t, setUp.source, setUp.broker), setUp.atRest)
		})
	}
}

// deliver writes the last of the events, and waits until the broker has them all, and the leader has audited and deleted their rows.
func (g guest) deliver(leader *site.Process, events ...string) {
	g.T.Helper()
	g.Write(events[len(events)-1])
	g.Expect(strings.Join(events, " "))
	g.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE aggregatetype = 'order'")
	leader.AwaitState("streaming", "verified_rows", "pruned")
}

func TestTasksHoldNoConnectionBetweenTheirRuns(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, g guest, atRest int) {
		leader := g.Run()
		newShop(g.Site).writePoison("dead")
		g.deliver(leader, "a1")
		site.Await(t, "the connections at rest", func() error {
			n, err := strconv.Atoi(g.Query("SELECT count(*) FROM pg_stat_activity WHERE usename = 'guest'"))
			if err == nil && n > atRest {
				return fmt.Errorf("got more than %d", atRest)
			}
			return err
		})
	})
}

func TestADeadLetterNeedsNoNewConnection(t *testing.T) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run(source.Name, func(t *testing.T) {
			t.Parallel()
			g := newGuest(t, source, brokers.Webhook)
			g.Broker.(*brokers.Endpoint).SetJudge(func(_ http.ResponseWriter, _ *http.Request, events []receiver.Event) int {
				if string(events[0].Value) == `"refused"` {
					return http.StatusUnprocessableEntity
				}
				return http.StatusNoContent
			})
			leader := g.Run()
			g.deliver(leader, "a1")
			g.Exec("ALTER ROLE guest CONNECTION LIMIT 0")

			newShop(g.Site).writePoison("dead")
			g.Write("refused", "a2")
			site.Await(t, "both dead letters", func() error {
				if state := leader.AwaitStatus()["state"]; state != "streaming" {
					t.Fatalf("got the state %s, want streaming", state)
				}
				if n := g.Query("SELECT count(*) FROM walferry_state.dead_letters"); n != "2" {
					return fmt.Errorf("got %s", n)
				}
				return nil
			})
			g.Write("a3")
			g.Expect("a1 a2 a3")
		})
	}
}

// advisedLimit returns the statement with which doctor raises a limit on connections, or "".
func advisedLimit(s *site.Site) string {
	s.T.Helper()
	doctor := s.Start("doctor")
	doctor.Wait() // other checks may warn too
	return regexp.MustCompile(`ALTER \w+ \S+ CONNECTION LIMIT \d+;`).FindString(doctor.Stdout())
}

// raiseLimit follows doctor's advice about a limit that is too low.
func raiseLimit(s *site.Site) {
	s.T.Helper()
	statement := advisedLimit(s)
	if statement == "" {
		s.T.Fatal("doctor accepts the limit")
	}
	s.Exec(statement)
	if again := advisedLimit(s); again != "" {
		s.T.Fatalf("after %s doctor advises %s", statement, again)
	}
}

func TestEverythingWorksAtTheLimitThatDoctorNames(t *testing.T) {
	onEachSetUp(t, func(t *testing.T, g guest, _ int) {
		g.Exec("ALTER ROLE guest CONNECTION LIMIT 5")
		raiseLimit(g.Site)

		leader := g.Run()
		leader.AwaitState("streaming")
		standby := g.Run()
		standby.AwaitState("standby")
		newShop(g.Site).writePoison("dead")
		g.deliver(leader, "a1")
		g.Do(0, "audit")
		g.Do(0, "prune --keep 1h")
		g.Do(0, "repair --yes")
		leader.Stop()
		g.deliver(standby, "a1", "a2")

		g.Run().AwaitState("standby")
		g.configure("2h")
		g.Do(0, "reload") // both instances check the file, and start again
		g.Do(0, "audit")

		if n := strings.Count(g.pg.Log(), "too many connections"); n > 0 {
			t.Errorf("Postgres has refused %d connections", n)
		}
	})
}

func TestDoctorChecksTheLimitsOfTheDatabaseOfTheState(t *testing.T) {
	t.Parallel()
	s := newShop(site.New(t))
	s.store = site.New(t)
	s.Exec(fmt.Sprintf("CREATE ROLE %s LOGIN; ALTER DATABASE %[1]s OWNER TO %[1]s", s.store.Name))
	s.store.DSN = s.store.DSNOf(s.store.Name)
	s.configure(polled, "").Do(0, "init")
	s.Exec("ALTER DATABASE " + s.store.Name + " CONNECTION LIMIT 5")
	raiseLimit(s.Site)
}

func TestIdleSessionTimeoutEndsNoConnectionOfAPoller(t *testing.T) {
	t.Parallel()
	g := newGuest(t, site.Polling, brokers.Webhook)
	g.Exec("ALTER ROLE guest SET idle_session_timeout = '3s'")
	g.deliver(g.Run(), "a1")
	site.Await(t, "a connection that is idle for longer", func() error {
		if strings.Contains(g.pg.Log(), "idle-session timeout") {
			t.Fatal("Postgres has ended a connection")
		}
		if g.Query("SELECT count(*) FROM pg_stat_activity WHERE usename = 'guest' AND state_change < now() - interval '6s'") == "0" {
			return errors.New("got none")
		}
		return nil
	})
}
