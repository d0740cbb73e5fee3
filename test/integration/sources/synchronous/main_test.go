// Package synchronous tests walferry on a server whose COMMITs wait for a standby server.
//
// Each test has its own servers, because the setting and the waits concern all databases.
package synchronous

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

const (
	newest = servers.NewestPostgres
	// waiting selects the sessions whose COMMIT waits for a standby server.
	waiting = " FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
)

// cluster is a deployment on a primary whose standby server has the name s1. Only the sessions of
// commit wait for that, so that a test can always write.
type cluster struct {
	*site.Deployment
	primary, standby *servers.PG
}

func newCluster(t *testing.T, version, names string, broker func(*site.Site) site.Broker, keys ...site.Keys) *cluster {
	t.Helper()
	t.Parallel()
	settings := map[string]string{"synchronous_commit": "local", "max_prepared_transactions": "2", "wal_keep_size": "128MB"}
	c := &cluster{primary: site.PostgresOf(t, version, servers.PostgresOptions{Settings: settings})}
	s := site.On(t, c.primary)
	c.Deployment = &site.Deployment{Site: s, Source: site.WAL, Broker: broker(s)}
	c.SetUp(keys...)
	c.standby = c.addStandby("s1")
	c.setNames(names)
	return c
}

func (c *cluster) addStandby(name string) *servers.PG {
	standby, err := c.primary.Standby(c.T.Context(), servers.StandbyOptions{Slot: name})
	c.Check(err)
	c.T.Cleanup(func() { _ = standby.Close() })
	c.AwaitQuery("streaming", "SELECT max(state) FROM pg_stat_replication WHERE application_name = $1", name)
	return standby
}

func (c *cluster) setNames(names string) {
	c.Check(c.primary.SetConf(c.T.Context(), map[string]string{"synchronous_standby_names": names}))
	c.Exec("CHECKPOINT") // the checkpointer is what turns the waiting on
}

func (c *cluster) stopStandby()  { c.Check(c.standby.Stop("fast")) }
func (c *cluster) startStandby() { c.Check(c.standby.Start(c.T.Context())) }

// edit replaces a text in the configuration.
func (c *cluster) edit(old, replacement string) {
	text, err := os.ReadFile(c.Path)
	c.Check(err)
	c.Check(os.WriteFile(c.Path, []byte(strings.ReplaceAll(string(text), old, replacement)), 0o600))
}

// usePlainRole lets walferry log in with a role that has no right but REPLICATION.
func (c *cluster) usePlainRole() {
	c.Exec("CREATE ROLE plain LOGIN REPLICATION")
	c.edit(c.DSN, c.DSNOf("plain"))
}

// insert returns the statement that writes the event of a text, as Deployment.Write does.
func insert(text string) string {
	return fmt.Sprintf(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', '%s', 'placed', '"%s"')`, text[:1], text)
}

// commit runs statements with synchronous_commit = on, and returns when the last one waits for a
// standby server. The channel gets its result.
func (c *cluster) commit(at *site.Site, statements ...string) <-chan error {
	c.T.Helper()
	conn := at.Connect()
	last := len(statements) - 1
	for _, sql := range append([]string{"SET synchronous_commit = on"}, statements[:last]...) {
		_, err := conn.Exec(c.T.Context(), sql)
		c.Check(err)
	}
	returned := make(chan error, 1)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, err := conn.Exec(c.T.Context(), statements[last])
		returned <- err
	}()
	c.T.Cleanup(func() { <-ended }) // before the connection is closed
	site.Await(c.T, "the COMMIT to wait", func() error {
		mustWait(c.T, returned)
		if c.Query("SELECT count(*)"+waiting+" AND pid = $1", conn.PgConn().PID()) != "1" {
			return fmt.Errorf("it does not: %s", statements[last])
		}
		return nil
	})
	return returned
}

func mustWait(t *testing.T, commits ...<-chan error) {
	t.Helper()
	for _, returned := range commits {
		select {
		case err := <-returned:
			t.Fatalf("a COMMIT has returned without a standby server, with the error %v", err)
		default:
		}
	}
}

// awaitWait waits until p says that an event waits for something, and fails if the broker gets
// other events than want meanwhile.
func (c *cluster) awaitWait(p *site.Process, waitsFor, want string) {
	c.T.Helper()
	site.Await(c.T, "the wait for "+waitsFor, func() error {
		got := p.Status()["waits_for"]
		if n := len(c.Broker.Messages()); n > len(strings.Fields(want)) {
			c.T.Fatalf("got %d events while a COMMIT waits, want only %q", n, want)
		}
		if got != waitsFor {
			return fmt.Errorf("got %v", got)
		}
		return nil
	})
	c.Expect(want)
}

// mustHaveOneSession fails if p has lost its stream since its start.
func (c *cluster) mustHaveOneSession(p *site.Process) {
	c.T.Helper()
	if status := p.AwaitStatus(); status["sessions"] != 1.0 {
		c.T.Errorf("got %v sessions, want 1: %v", status["sessions"], status["last_error"])
	}
}

func (c *cluster) gauge(p *site.Process, name string) string {
	return p.Metric(fmt.Sprintf("walferry_%s{database=%q}", name, c.Name))
}

// openTransaction writes in a transaction that stays open until the test ends, or rollBack is called.
func (c *cluster) openTransaction() (rollBack func()) {
	conn := c.Connect()
	_, err := conn.Exec(c.T.Context(), "BEGIN; CREATE TEMPORARY TABLE scratch AS SELECT 1")
	c.Check(err)
	return func() { c.Check(conn.Close(c.T.Context())) }
}
