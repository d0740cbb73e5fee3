// Package promotion tests what follows when another server takes the place of the primary, or only seems to.
package promotion

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// cluster is a deployment on a primary with one standby server. Its DSN has a proxy that follows the primary.
type cluster struct {
	*site.Deployment
	primary, standby *servers.PG
	proxy            *netfault.Proxy
}

func newCluster(t *testing.T, broker func(*site.Site) site.Broker, keys ...site.Keys) *cluster {
	t.Helper()
	return newClusterOf(t, site.WAL, broker, keys...)
}

func newClusterOf(t *testing.T, source site.Source, broker func(*site.Site) site.Broker, keys ...site.Keys) *cluster {
	t.Helper()
	t.Parallel()
	c := &cluster{primary: site.PostgresOf(t, "18", servers.PostgresOptions{})}
	s := site.On(t, c.primary)
	c.Deployment = &site.Deployment{Site: s, Source: source, Broker: broker(s)}
	c.SetUp(keys...)
	c.proxy = netfault.NewProxy(t, addressOf(c.primary))
	edit(s, s.Path, addressOf(c.primary), c.proxy.Listener.Addr().String())

	var err error
	c.standby, err = c.primary.Standby(t.Context(), servers.StandbyOptions{Slot: "standby1"})
	s.Check(err)
	t.Cleanup(func() { _ = c.standby.Close() })
	return c
}

func addressOf(pg *servers.PG) string { return fmt.Sprint("127.0.0.1:", pg.Port()) }

// edit gives s the configuration of a file, with each old text replaced by the new one that follows it.
func edit(s *site.Site, file string, oldNew ...string) {
	text, err := os.ReadFile(file)
	s.Check(err)
	s.Check(os.WriteFile(s.Path, []byte(strings.NewReplacer(oldNew...).Replace(string(text))), 0o600))
}

// onStandby returns a site with the same configuration, but the address of the standby server.
func (c *cluster) onStandby() *site.Deployment {
	dir := c.T.TempDir()
	s := &site.Site{T: c.T, Name: c.Name, DSN: c.standby.DSN(c.Name), Dir: dir, Path: filepath.Join(dir, "walferry.yaml"), Env: c.Env}
	edit(s, c.Path, c.proxy.Listener.Addr().String(), addressOf(c.standby))
	return &site.Deployment{Site: s, Source: c.Source, Broker: c.Broker}
}

// lead starts the leader, and lets it publish a1.
func (c *cluster) lead(flags ...string) *site.Process {
	c.T.Helper()
	p := c.Run(flags...)
	c.Write("a1")
	c.Expect("a1")
	c.AwaitDo(0, "status", nameOf(p), "leader")
	return p
}

func nameOf(p *site.Process) string { return fmt.Sprintf("pid %d on ", p.Cmd.Process.Pid) }

func (c *cluster) awaitReplay() {
	c.T.Helper()
	c.AwaitQuery("true", "SELECT replay_lsn >= $1 FROM pg_stat_replication WHERE application_name = 'standby1'", c.Query("SELECT pg_current_wal_flush_lsn()"))
}

// detach lets the standby server catch up, and then ends its replication.
func (c *cluster) detach() {
	c.T.Helper()
	c.awaitReplay()
	c.Check(c.standby.SetConf(c.T.Context(), map[string]string{"primary_conninfo": ""}))
	c.AwaitQuery("false", "SELECT active FROM pg_replication_slots WHERE slot_name = 'standby1'")
}

// failOver crashes the primary, and promotes the standby server.
func (c *cluster) failOver() {
	c.T.Helper()
	c.Check(c.primary.Stop("immediate"))
	c.Check(c.standby.Promote(c.T.Context()))
	c.proxy.SetUpstream(addressOf(c.standby))
	c.DSN = c.standby.DSN(c.Name)
	c.Exec("SELECT") // ends the session of Site.Query
}

// gauge returns the value of a metric that has only the label database.
func gauge(s *site.Site, p *site.Process, name string) string {
	return p.Metric(fmt.Sprintf("walferry_%s{database=%q}", name, s.Name))
}

func awaitGauge(s *site.Site, p *site.Process, name, want string) {
	s.T.Helper()
	site.Await(s.T, name, func() error {
		if got := gauge(s, p, name); got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// stateInPostgres is Kafka without walferry's state.
type stateInPostgres struct {
	site.Broker
	dsn string
}

// kafkaWith returns Kafka, with the state in the database of dsn, or for "" beside the outbox.
func kafkaWith(dsn string) func(*site.Site) site.Broker {
	return func(s *site.Site) site.Broker { return stateInPostgres{brokers.Kafka(s), dsn} }
}

func (b stateInPostgres) Keys() site.Keys {
	return site.Keys{Top: fmt.Sprintf("kafka: {brokers: '%s'}, state: {store: postgres, dsn: '%s'}", b.Address(), b.dsn)}
}
