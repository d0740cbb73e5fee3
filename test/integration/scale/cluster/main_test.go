// Package cluster tests the commands with many databases or tables of one Postgres server.
package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// The keys of an entry. $DB stands for the name of its database.
const (
	fromWAL     = "slot: $DB, publication: p, outbox: [{table: outbox, topic: '$NAME.{aggregatetype}'}]"
	fromSchemas = "slot: $DB, publication: p, outbox: [{table: '*.outbox', topic: '$NAME.{aggregatetype}'}]"
	byPolling   = "source: poll, outbox: [{table: outbox, topic: '$NAME.{aggregatetype}'}]"
)

// deployment is one file with an entry for each database. Its Site is that of the first.
type deployment struct {
	*site.Deployment
	databases []*site.Site
}

func largePostgres(t *testing.T) *servers.PG {
	return site.Postgres(t, servers.PostgresOptions{
		Settings: map[string]string{"max_connections": "600", "max_replication_slots": "110", "max_wal_senders": "110"},
	})
}

func deploy(t *testing.T, pg *servers.PG, databases int, broker func(*site.Site) site.Broker) deployment {
	var d deployment
	for range databases {
		d.databases = append(d.databases, site.On(t, pg))
	}
	d.Deployment = &site.Deployment{Site: d.databases[0], Broker: broker(d.databases[0])}
	return d
}

// configure gives each entry the same role and keys.
func (d deployment) configure(role, keys string) {
	broker := d.Broker.Keys()
	file := fmt.Sprintf("%s\nsink: {%s}\ncheckpoint: {%s}\ndatabases:\n", broker.Top, broker.Sink, broker.Checkpoint)
	for _, s := range d.databases {
		file += fmt.Sprintf("- {name: %s, dsn: '%s', %s}\n", s.Name, s.DSNOf(role), strings.ReplaceAll(keys, "$DB", s.Name))
	}
	d.Configure(file)
}

// createSchemas creates the tables s1.outbox and so on in the first database.
func (d deployment) createSchemas(n int) {
	var sql strings.Builder
	for i := range n {
		fmt.Fprintf(&sql, `CREATE SCHEMA s%d CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT uuidv7(),
			aggregatetype text NOT NULL, aggregateid text NOT NULL, type text NOT NULL, payload jsonb);`, i+1)
	}
	d.Exec(sql.String())
}

// lead starts an instance, and waits until it publishes for all databases.
func (d deployment) lead() *site.Process {
	p := d.Run()
	awaitCount(p, "/readyz", " ready role=leader", len(d.databases))
	return p
}

// awaitAudits waits until each database has finished its first audit, and its events flow.
func (d deployment) awaitAudits(leader *site.Process) {
	awaitCount(leader, "/", "<caption>Audit", len(d.databases))
	awaitCount(leader, "/", "not audited yet", 0)
	awaitCount(leader, "/", "Flowing: ", len(d.databases))
}

func awaitCount(p *site.Process, path, text string, want int) {
	p.T.Helper()
	site.Await(p.T, text, func() error {
		if p.Ended() {
			p.T.Fatal("walferry has ended")
		}
		_, page := p.Get(path)
		if got := strings.Count(page, text); got != want {
			return fmt.Errorf("%s has it %d times, want %d", path, got, want)
		}
		return nil
	})
}

// halt writes an event whose topic is invalid.
func halt(s *site.Site, leader *site.Process) {
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('credit note', 'k', 'placed', '1')")
	awaitCount(leader, "/", `<p class="state">Halted`, 1)
}

func expectCount(t *testing.T, text, part string, want int) {
	t.Helper()
	if got := strings.Count(text, part); got != want {
		t.Errorf("got %q %d times, want %d", part, got, want)
	}
}
