package several

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// moved is a Kafka whose configuration names another address.
type moved struct {
	site.Broker
	to string
}

func (m moved) Keys() site.Keys {
	keys := m.Broker.Keys()
	keys.Top = strings.Replace(keys.Top, m.Address(), m.to, 1)
	return keys
}

func TestEntryThatCannotStartDelaysNoOther(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	kafka := brokers.Kafka(s)
	shop := newEntry(s, "shop", site.WAL, kafka)
	billing, _ := newHook(s, "billing", site.WAL)
	partner, _ := newHook(s, "partner", site.WAL)
	configure(shop, billing)
	s.Do(0, "init")

	shop.Broker = moved{kafka, servers.HeldAddr(t)}
	configure(shop, partner, billing) // Kafka is down, and nobody has run init for partner
	p := s.Run()
	partner.awaitState(p, "failed")
	billing.Write("a1")
	billing.Expect("a1")
	sessions := billing.awaitState(p, "streaming").Sessions

	s.Do(0, "init --database partner --backfill")
	p.Reload("applied")
	partner.awaitState(p, "streaming")
	shop.Broker = kafka
	configure(shop, partner, billing)
	p.Reload("applied")
	billing.Write("a2")
	for _, e := range []*entry{shop, partner, billing} {
		e.Expect("a1 a2")
	}
	if got := billing.awaitState(p, "streaming").Sessions; got != sessions {
		t.Errorf("billing has had %d sessions, want still %d", got, sessions)
	}
}

func TestAddMoveAndRemoveADestination(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	billing, _ := newHook(s, "billing", site.Polling)
	partner, _ := newHook(s, "partner", site.WAL)
	configure(billing)
	s.Do(0, "init")
	p := s.Run()
	billing.Write("a1")
	billing.Expect("a1")

	// An entry holds rows from the moment that it is in the file.
	configure(billing, partner)
	s.AwaitDo(0, "prune --database billing --keep 1ms", "another walferry still needs", "`walferry init --database partner`")
	p.Reload("failed")
	s.Do(0, "init --database partner --backfill")
	p.Reload("applied")
	billing.Write("a2")
	partner.Expect("a1 a2")

	// The store stays, so the new endpoint gets the events from here on.
	partner.awaitPassed()
	partner.Broker = brokers.NewEndpoint(s, nil)
	configure(billing, partner)
	p.Reload("applied")
	billing.Write("a3")
	partner.Expect("a3")

	// Kafka has no checkpoint of the slot, so nothing shows that no event is missing.
	endpoint := partner.Broker
	partner.Broker = brokers.Kafka(s)
	configure(billing, partner)
	p.Reload("failed")
	partner.Broker = endpoint
	configure(billing, partner)

	former := s.Path + ".former"
	s.Check(os.Rename(s.Path, former))
	configure(billing)
	p.Reload("applied")
	s.Do(0, "drop --yes --tables --database partner -c "+former, "stays, because poller billing still reads it")
	billing.Write("a4")
	billing.Expect("a1 a2 a3 a4")
	s.AwaitDo(0, "prune --keep 1ms", "deleted")
	s.AwaitQuery("0", "SELECT count(*) FROM outbox WHERE btrim(payload::text, '\"') < 'a4'")
	if got := billing.awaitState(p, "streaming").Sessions; got != 1 {
		t.Errorf("billing has had %d sessions, want 1", got)
	}
	p.Stop()
}

func TestPruneSaysWhichEntriesHoldRows(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop, _ := newHook(s, "shop", site.WAL)
	late, _ := newHook(s, "late", site.WAL)
	stalled, endpoint := newHook(s, "stalled", site.WAL)
	configure(shop, stalled)
	s.Do(0, "init")
	endpoint.SetJudge(func(http.ResponseWriter, *http.Request, []receiver.Event) int { return http.StatusGatewayTimeout })
	shop.Write("a1")
	configure(shop, late, stalled)
	s.Do(0, "init --database late --no-backfill")
	s.Run()
	s.AwaitDo(0, "prune --database shop --keep 1ms", "_late and slot ", "`walferry status --database stalled`")
	s.Do(0, "prune --dry-run --keep 1ms --database late", "settle --assume-delivered")
	s.Do(1, "prune --database stalled --keep 1ms --timeout 11s", "stalled: prune waits up to 11s")
}

func TestPollingBesideTheSlotOfAnotherEntry(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	billing, _ := newHook(s, "billing", site.WAL)
	partner, _ := newHook(s, "partner", site.Polling)
	configure(billing, partner)
	advice := regexp.MustCompile(`(ALTER TABLE .*?)(;|\)\n)`)
	p := s.Start("init") // the table of a slot lacks both columns of a snapshot
	p.Exit(1)
	statement := advice.FindStringSubmatch(p.Output())
	if statement == nil {
		t.Fatal("init names no statement")
	}
	s.Do(1, "doctor --database partner", "AS IDENTITY UNIQUE; -- rewrites")
	s.Exec(statement[1])
	s.Do(0, "init")
	s.Run()
	billing.Write("a1")
	billing.Expect("a1")
	partner.Expect("a1")
}

// Two files, or two names for one server, hide this from the rules of a configuration.
func TestDeletingBesideAnotherPollerIsRefused(t *testing.T) {
	t.Parallel()
	for _, ways := range [][2]string{{"snapshot", "delete"}, {"delete", "snapshot"}} {
		s := site.New(t)
		s.Exec(`CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text NOT NULL, type text, payload json,
			seq bigserial UNIQUE, xid xid8 NOT NULL DEFAULT pg_current_xact_id()); CREATE INDEX ON outbox (xid)`)
		endpoint := brokers.NewEndpoint(s, nil)
		use := func(name, by string) {
			d := site.Deployment{Site: s, Source: site.Polling, Broker: endpoint}
			d.Use(site.Keys{Table: "progress: {by: " + by + "}"})
			text, err := os.ReadFile(s.Path)
			s.Check(err)
			s.Configure(strings.Replace(string(text), "name: "+s.Name, "name: "+name, 1))
		}
		use("billing", ways[0])
		s.Do(0, "init")
		use("partner", ways[1])
		s.Do(1, "init", "by a walferry with the name billing: each would publish only some of them")
		if ways[0] == "snapshot" {
			use("partner", "snapshot")
			s.Do(0, "init")
		}
	}
}
