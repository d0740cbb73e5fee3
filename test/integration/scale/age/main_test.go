// Package age tests deployments whose checkpoint topic is old, long, or shared by many databases.
package age

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// cluster is a Postgres with room for fifty databases, and a Kafka whose cleaner is quick.
type cluster struct {
	postgres *servers.PG
	kafka    *servers.Broker
	admin    *kadm.Client
	address  string       // of Kafka, for walferry
	sent     atomic.Int64 // the bytes that Kafka has sent through the proxy
}

// countingProxy adds the bytes that a server sends through it to sent.
func countingProxy(t *testing.T, server string, sent *atomic.Int64) *netfault.Proxy {
	proxy := netfault.NewProxy(t, server)
	proxy.Carry = func(to net.Conn, chunk []byte, fromServer bool) error {
		if fromServer {
			sent.Add(int64(len(chunk)))
		}
		_, err := to.Write(chunk)
		return err
	}
	return proxy
}

// newCluster returns a cluster whose address is that of a proxy.
func newCluster(t *testing.T) *cluster {
	c := &cluster{}
	proxy := countingProxy(t, "", &c.sent)
	c.address = proxy.Listener.Addr().String()
	var err error
	c.kafka, err = servers.Kafka(t.Context(), servers.KafkaOptions{
		Listeners:  map[string]string{"COUNTED": "PLAINTEXT"},
		Advertised: map[string]string{"COUNTED": c.address},
		Properties: map[string]string{"log.cleaner.enable": "true", "log.cleaner.backoff.ms": "200", "broker.session.timeout.ms": "600000"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.kafka.Close() })
	proxy.SetUpstream(c.kafka.ListenerAddr("COUNTED"))
	c.admin = world.AdminOf(t, c.kafka)
	c.postgres = site.Postgres(t, servers.PostgresOptions{
		Settings: map[string]string{"max_connections": "600", "max_replication_slots": "200", "max_wal_senders": "200"},
	})
	return c
}

// deployment is one file with the audit. Its Site is that of the first database, and has the name of the checkpoint topic.
type deployment struct {
	*site.Site
	*cluster
	databases int
}

// deploy creates the checkpoint topic with compaction and the settings, and runs init.
func (c *cluster) deploy(t *testing.T, databases int, delivery string, settings ...string) deployment {
	d := deployment{site.On(t, c.postgres), c, databases}
	configs := map[string]*string{"cleanup.policy": new("compact")}
	for _, setting := range settings {
		key, value, _ := strings.Cut(setting, "=")
		configs[key] = &value
	}
	_, err := c.admin.CreateTopic(t.Context(), 1, 1, configs, d.Name)
	d.Check(err)

	sites := []*site.Site{d.Site}
	for len(sites) < databases {
		sites = append(sites, site.On(t, c.postgres))
	}
	file := fmt.Sprintf("kafka: {brokers: '%s'}\ncheckpoint: {topic: $NAME}\ndelivery: %s\ndatabases:\n", c.address, delivery)
	for _, s := range sites {
		file += fmt.Sprintf("- {name: %s, slot: %[1]s, publication: p, dsn: '%s', audit: true, outbox: [{table: outbox, topic: %[1]s.events}]}\n", s.Name, s.DSN)
	}
	d.Configure(file)
	d.Do(0, "init")
	return d
}

func (d deployment) key() string { return d.Name + "/" + d.Name }

// topicBytes returns the size of the checkpoint topic on the broker's disk.
func (d deployment) topicBytes() int64 {
	dirs, err := d.admin.DescribeBrokerLogDirs(d.T.Context(), int32(d.kafka.ID()), kadm.TopicsSet{d.Name: {0: {}}})
	d.Check(err)
	return dirs.Size()
}

var audited = regexp.MustCompile(`(?m)^walferry_audit_timestamp_seconds\{.*\} [1-9]`)

func (d deployment) awaitAudits(p *site.Process) {
	site.Await(d.T, "the first audits", func() error {
		_, page := p.Get("/metrics")
		if n := len(audited.FindAllString(page, -1)); n < d.databases {
			return fmt.Errorf("%d of %d databases have one", n, d.databases)
		}
		return nil
	})
}

// publish writes an event to the first database, and waits until it is confirmed.
func (d deployment) publish() {
	d.Exec(site.InsertOutbox, "k", "1")
	d.CaughtUp()
}

// disconnect ends the stream of the first database.
func (d deployment) disconnect() {
	d.Exec("SELECT pg_terminate_backend(active_pid, 10000) FROM pg_replication_slots WHERE slot_name = $1", d.Name)
}
