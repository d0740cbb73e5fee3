// Package distance tests how many connections and round trips walferry needs, through a proxy that makes its servers distant.
package distance

import (
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// remote is one file with an entry for each database. Its Site is that of the first.
// walferry reaches Postgres through a proxy, and the test directly.
type remote struct {
	*site.Deployment
	databases []*site.Site
	postgres  *netfault.Distance
	role      string
}

func newRemote(t *testing.T, pg *servers.PG, databases int, broker func(*site.Site) site.Broker) *remote {
	r := &remote{role: "postgres"}
	for range databases {
		r.databases = append(r.databases, site.On(t, pg))
	}
	first := r.databases[0]
	r.Deployment = &site.Deployment{Site: first, Source: site.WAL, Broker: broker(first)}
	direct, err := url.Parse(first.DSN)
	r.Check(err)
	r.postgres = netfault.NewDistance(t, direct.Host)
	return r
}

// dsn returns the DSN through the proxy.
func (r *remote) dsn(of *site.Site, role string) string {
	u, err := url.Parse(of.DSNOf(role))
	r.Check(err)
	u.Host = r.postgres.Addr()
	return u.String()
}

// configure writes the file for some databases, which all get the same keys.
func (r *remote) configure(databases []*site.Site, keys site.Keys) {
	join := func(parts ...string) string { return strings.Trim(strings.Join(parts, ", "), ", ") }
	broker := r.Broker.Keys()
	file := fmt.Sprintf("%s\nsink: {%s}\ncheckpoint: {%s}\ndatabases:\n", broker.Top, join(broker.Sink, keys.Sink), broker.Checkpoint)
	for _, s := range databases {
		entry := fmt.Sprintf("name: %s, dsn: '%s', slot: %[1]s, publication: p", s.Name, r.dsn(s, r.role))
		table := join("table: outbox, topic: '$NAME.{aggregatetype}'", keys.Table)
		file += fmt.Sprintf("- {outbox: [{%s}], %s}\n", table, join(entry, keys.Database))
	}
	r.Configure(file + keys.Top)
}

func (r *remote) setUp(keys site.Keys) {
	r.configure(r.databases, keys)
	r.Do(0, "init --admin-dsn "+r.dsn(r.Site, "postgres"))
	r.Broker.Listen()
}

// distantWebhook returns an endpoint behind a proxy.
func distantWebhook(roundTrip time.Duration) func(*site.Site) site.Broker {
	return func(s *site.Site) site.Broker {
		e := brokers.NewEndpoint(s, nil)
		direct := e.Server.Listener.Addr().String()
		proxy := netfault.NewDistance(s.T, direct)
		proxy.Set(roundTrip)
		e.URL = strings.Replace(e.URL, direct, proxy.Addr(), 1)
		return e
	}
}

// setUpForLetters is setUp for a table whose rows become dead letters if they have no aggregate type.
func (r *remote) setUpForLetters() {
	r.setUp(site.Keys{Table: "on_poison: dead_letter"})
	r.Exec("ALTER TABLE outbox ALTER aggregatetype DROP NOT NULL")
}

// drain runs walferry until it has published what is committed now.
func (r *remote) drain() {
	r.Do(0, "run --until-lsn "+r.Query("SELECT pg_current_wal_flush_lsn()"))
}

// insert writes rows of about 300 bytes. Each nth has no aggregate type, unless that is 0.
func (r *remote) insert(rows, nth int) {
	r.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT CASE WHEN n % nullif($2::int, 0) = 0 THEN NULL ELSE 'order' END, n, 'placed', to_jsonb(repeat(md5(n::text), 8))
		FROM generate_series(1, $1::int) n`, rows, nth)
}

// count returns how many requests have a text.
func count(traffic netfault.Traffic, text string) (n int) {
	for _, request := range traffic.Requests {
		if strings.Contains(request.Text, text) {
			n++
		}
	}
	return n
}
