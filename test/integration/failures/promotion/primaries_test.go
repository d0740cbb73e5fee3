package promotion

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// withEachSource runs a test on a cluster with the WAL, and on one with polling. The state is in Kafka.
func withEachSource(t *testing.T, test func(*cluster)) {
	t.Parallel()
	for _, source := range []site.Source{site.WAL, site.Polling} {
		t.Run(source.Name, func(t *testing.T) { test(newClusterOf(t, source, brokers.Kafka)) })
	}
}

var hostsOfDSN = regexp.MustCompile(`@[^/]+/`)

// useHosts gives the DSN these addresses.
func (c *cluster) useHosts(addresses ...string) {
	text, err := os.ReadFile(c.Path)
	c.Check(err)
	edit(c.Site, c.Path, hostsOfDSN.FindString(string(text)), "@"+strings.Join(addresses, ",")+"/")
}

// list makes the DSN a list of servers.
func (c *cluster) list(all ...*servers.PG) {
	var addresses []string
	for _, pg := range all {
		addresses = append(addresses, addressOf(pg))
	}
	c.useHosts(addresses...)
}

// on returns the deployment as the services on a server have it.
func (c *cluster) on(pg *servers.PG) *site.Deployment {
	return &site.Deployment{Site: &site.Site{T: c.T, Name: c.Name, DSN: pg.DSN(c.Name)}}
}

// standBy starts an instance that waits for the leader.
func (c *cluster) standBy(flags ...string) *site.Process {
	c.T.Helper()
	p := c.Run(flags...)
	p.AwaitState("standby")
	return p
}

// promoteBeside promotes the standby server while the primary keeps running.
func (c *cluster) promoteBeside() {
	c.T.Helper()
	c.detach()
	c.Check(c.standby.Promote(c.T.Context()))
}

// expectTwoPrimaries checks that status and doctor fail, and name both servers.
func (c *cluster) expectTwoPrimaries(a, b *servers.PG) {
	c.T.Helper()
	for _, command := range []string{"status", "doctor"} {
		c.Do(1, command, "two primaries", "shut "+addressOf(a)+" down", "shut "+addressOf(b)+" down")
	}
}

func expectRunning(processes ...*site.Process) {
	processes[0].T.Helper()
	for _, p := range processes {
		if p.Ended() {
			p.T.Fatalf("walferry has ended with %s", p.Cmd.ProcessState)
		}
	}
}

func TestTheInstancesFollowAProxyThatKeepsConnections(t *testing.T) {
	withEachSource(t, func(c *cluster) {
		leader := c.lead("--recover")
		second := c.standBy("--recover")
		c.promoteBeside()
		c.proxy.SetUpstream(addressOf(c.standby))
		c.on(c.standby).Write("a2")
		c.Expect("a1 a2")

		c.on(c.primary).Write("x1")
		c.on(c.standby).Write("a3")
		c.Expect("a1 a2 a3")
		c.on(c.primary).AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'walferry%'")
		c.AwaitDo(0, "status", "flowing")
		expectRunning(leader, second)
	})
}

func TestTheLeaderFollowsItsDSNFile(t *testing.T) {
	c := newClusterOf(t, site.Polling, brokers.Kafka)
	file := filepath.Join(c.Dir, "dsn")
	c.Check(os.WriteFile(file, []byte(c.DSN), 0o600))
	c.list(c.primary)
	edit(c.Site, c.Path, "dsn: '"+c.DSN+"'", "dsn_file: '"+file+"'")
	c.lead("--recover")
	c.promoteBeside()
	c.Check(os.WriteFile(file, []byte(c.standby.DSN(c.Name)), 0o600))
	c.on(c.standby).Write("a2")
	c.expectLast("a2")
}

// With the state beside the outbox, a connection that stayed would store dead letters on the old primary.
func TestTheStoreFollowsAProxyToo(t *testing.T) {
	c := newCluster(t, kafkaWith(""))
	leader := c.lead("--recover")
	c.promoteBeside()
	c.proxy.SetUpstream(addressOf(c.standby))
	c.on(c.standby).Write("a2")
	c.Expect("a1 a2")
	c.on(c.primary).AwaitQuery("0", "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'walferry%'")
	expectRunning(leader)
}

func TestAnOldPrimaryThatStaysPages(t *testing.T) {
	withEachSource(t, func(c *cluster) {
		c.list(c.primary, c.standby)
		leader := c.lead("--recover")
		second := c.standBy("--recover")
		c.promoteBeside()
		c.on(c.standby).Write("a2")
		c.expectTwoPrimaries(c.primary, c.standby)
		awaitGauge(c.Site, leader, "two_primaries", "1")
		c.Expect("a1")

		c.Check(c.primary.Stop("fast"))
		c.Expect("a1 a2")
		awaitGauge(c.Site, leader, "two_primaries", "0")
		c.AwaitDo(0, "status", "flowing")
		expectRunning(leader, second)
	})
}

func TestADrillChangesNothing(t *testing.T) {
	t.Parallel()
	for _, place := range []string{"first", "last"} {
		t.Run(place, func(t *testing.T) {
			withEachSource(t, func(c *cluster) {
				c.list(c.primary, c.standby)
				if place == "first" {
					c.list(c.standby, c.primary)
				}
				leader := c.lead("--recover")
				c.promoteBeside()
				c.on(c.standby).Write("x1")
				c.Write("a2")
				second := c.standBy("--recover")
				c.expectTwoPrimaries(c.primary, c.standby)
				awaitGauge(c.Site, leader, "two_primaries", "1")
				awaitGauge(c.Site, second, "two_primaries", "1")

				leader.Stop()
				second.AwaitState("streaming")
				c.Check(c.primary.Stop("fast"))
				second.AwaitOutput("waits a minute")
				c.Check(c.primary.Start(c.T.Context()))
				c.on(c.standby).Write("x2")
				c.Write("a3")
				c.Expect("a1 a2 a3")
				if rows := c.Do(0, "replay --from-table --to stdout", "a3"); strings.Contains(rows, `"x1"`) {
					c.T.Errorf("a command has read the server of the drill:\n%s", rows)
				}

				c.list(c.primary)
				second.Reload("applied")
				c.Write("a4")
				c.Expect("a1 a2 a3 a4")
				c.AwaitDo(0, "status", "flowing")
			})
		})
	}
}

func TestADrillBesideAFullPrimaryChangesNothing(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	c.Exec("CREATE ROLE tight LOGIN REPLICATION IN ROLE pg_read_all_data, pg_write_all_data")
	edit(c.Site, c.Path, "//postgres@", "//tight@")
	c.awaitReplay()
	c.list(c.standby, c.primary)
	leader := c.lead("--recover")
	c.promoteBeside()
	c.on(c.standby).Write("x1")
	c.Exec("ALTER ROLE tight CONNECTION LIMIT 1")
	second := c.Run("--recover")
	second.AwaitState("waiting", "too many connections")

	awaitGauge(c.Site, leader, "two_primaries", "0") // it has looked
	c.Write("a2")
	c.Expect("a1 a2")
	if sessions := leader.AwaitState("streaming")["sessions"]; sessions != 1.0 {
		t.Errorf("the leader has had %v sessions", sessions)
	}
	c.Exec("ALTER ROLE tight CONNECTION LIMIT -1")
	second.AwaitState("standby")
}

func TestTwoAddressesOfOneServerAreOnePrimary(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	c.useHosts(c.proxy.Listener.Addr().String(), addressOf(c.primary))
	leader := c.lead()
	c.Do(0, "doctor")
	awaitGauge(c.Site, leader, "two_primaries", "0")
}

func TestAReadOnlyOldPrimaryIsNone(t *testing.T) {
	c := newCluster(t, brokers.Kafka)
	c.list(c.primary, c.standby)
	edit(c.Site, c.Path, "?sslmode=", "?target_session_attrs=read-write&sslmode=")
	leader := c.lead("--recover")
	c.promoteBeside()
	c.Check(c.primary.SetConf(t.Context(), map[string]string{"default_transaction_read_only": "on"}))
	c.on(c.standby).Write("a2")
	c.Expect("a1 a2")
	awaitGauge(c.Site, leader, "two_primaries", "0")
	c.AwaitDo(0, "status", "flowing")
}

func TestFiftyEntriesShareOneLook(t *testing.T) {
	t.Parallel()
	const entries = 50
	pg := site.PostgresOf(t, "18", servers.PostgresOptions{Settings: map[string]string{"max_connections": "400"}})
	s := site.On(t, pg)
	proxy := netfault.NewProxy(t, addressOf(pg))
	var looks atomic.Int64
	proxy.Carry = func(to net.Conn, chunk []byte, _ bool) error {
		looks.Add(int64(bytes.Count(chunk, []byte("walferry:identity"))))
		_, err := to.Write(chunk)
		return err
	}
	dsn := strings.Replace(s.DSN, addressOf(pg), proxy.Listener.Addr().String(), 1)
	text := fmt.Sprintf("kafka: {brokers: '%s'}\ncheckpoint: {topic: $NAME-state}\ndatabases:\n", brokers.Kafka(s).Address())
	for i := range entries {
		text += fmt.Sprintf("- {name: e%d, dsn: '%s', source: poll, poll: {interval: 5s}, outbox: [{table: outbox%[1]d}]}\n", i, dsn)
	}
	s.Configure(text)
	s.Do(0, "init")
	p := s.Run()
	site.Await(t, "a look for each entry", func() error {
		_, page := p.Get("/metrics")
		if n := strings.Count(page, "\nwalferry_two_primaries{"); n != entries {
			return fmt.Errorf("%d have had one", n)
		}
		return nil
	})
	if n := looks.Load(); n != 1 {
		t.Errorf("the server was asked %d times, want once", n)
	}
}
