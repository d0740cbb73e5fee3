// Package deadends breaks a deployment, and then does only what `walferry run` or `walferry status` prints. Events must flow again within two
// commands, none of which may be refused, and no row may be lost.
package deadends

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	cells = flag.String("cells", "wal-nats|poll-webhook|switched-webhook", "a `regexp` for the sources and brokers, such as wal-kafka")
	pairs = flag.Int("pairs", 0, "how many pairs of faults each cell tries")
	seed  = flag.Uint64("seed", 1, "chooses the pairs")
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

// cell is a source and a broker.
type cell struct {
	source site.Source
	broker string
}

func (c cell) String() string { return c.source.Name + "-" + c.broker }

// chosenCells returns the cells that -cells matches, with both ordinary sources and more.
func chosenCells(more ...site.Source) (all []cell) {
	for _, source := range append([]site.Source{site.WAL, site.Polling}, more...) {
		for _, broker := range []string{"kafka", "nats", "webhook", "sqs"} {
			if c := (cell{source, broker}); regexp.MustCompile(*cells).MatchString(c.String()) {
				all = append(all, c)
			}
		}
	}
	return all
}

// migration is the application's.
const migration = `CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text NOT NULL, aggregateid text NOT NULL,
	type text, payload json, seq bigserial UNIQUE, xid xid8 NOT NULL DEFAULT pg_current_xact_id())`

// shop is a deployment whose application owns the outbox table.
type shop struct {
	*site.Deployment
	cell    cell
	written int
}

// newShop returns a shop that has published some rows, and is stopped.
func newShop(t *testing.T, c cell) *shop {
	open := map[string]func(*site.Site) site.Broker{
		"kafka": brokers.Kafka, "nats": brokers.JetStream, "webhook": brokers.Webhook, "sqs": brokers.SQS,
	}[c.broker]
	return newShopOn(t, c, open)
}

func newShopOn(t *testing.T, c cell, open func(*site.Site) site.Broker) *shop {
	s := site.New(t)
	d := &shop{Deployment: &site.Deployment{Site: s, Source: c.source, Broker: open(s)}, cell: c}
	d.Exec(migration)
	keys := (site.Keys{Table: "order_column: seq"})
	if c.source == switched {
		d.setUpSwitched(keys)
	} else {
		d.SetUp(keys)
	}
	bridge := d.Run()
	d.write(2)
	d.awaitRows()
	bridge.Stop()
	return d
}

func (s *shop) write(rows int) {
	for range rows {
		s.written++
		s.Write(fmt.Sprint("a", s.written))
	}
}

// unsent returns the rows of the table that the broker does not have.
func (s *shop) unsent() []string {
	texts := strings.Fields(s.Query(`SELECT string_agg(btrim(payload::text, '"'), ' ' ORDER BY seq) FROM outbox`))
	for _, m := range s.messages() {
		texts = slices.DeleteFunc(texts, func(text string) bool { return text == m.Text() })
	}
	return texts
}

func (s *shop) awaitRows() {
	s.T.Helper()
	s.awaitUnsent()
}

// awaitUnsent waits until the broker lacks exactly these rows.
func (s *shop) awaitUnsent(want ...string) {
	s.T.Helper()
	site.Await(s.T, "the rows at the broker", func() error {
		if got := s.unsent(); !slices.Equal(got, want) {
			return fmt.Errorf("%s are missing, want %s", got, want)
		}
		return nil
	})
}

// combinations returns each fault that a cell can have, and a sample of their pairs.
func combinations(c cell) (all [][]fault) {
	possible := slices.DeleteFunc(slices.Clone(faults), func(f fault) bool { return f.only != nil && !f.only(c) })
	var both [][]fault
	for i, first := range possible {
		all = append(all, []fault{first})
		for _, second := range possible[i+1:] {
			both = append(both, []fault{first, second})
		}
	}
	random := rand.New(rand.NewPCG(*seed, uint64(len(c.String()))))
	random.Shuffle(len(both), func(i, j int) { both[i], both[j] = both[j], both[i] })
	return append(all, both[:min(*pairs, len(both))]...)
}

func TestThePrintedStepsLeadOut(t *testing.T) {
	t.Parallel()
	for _, c := range chosenCells(switched) {
		for i, combination := range combinations(c) {
			var names []string
			for _, f := range combination {
				names = append(names, f.name)
			}
			t.Run(c.String()+"/"+strings.Join(names, "+"), func(t *testing.T) {
				t.Parallel()
				s := newShop(t, c)
				s.write(1)
				for _, f := range combination {
					f.cause(s)
				}
				if s.hasTable() {
					s.write(2)
				}
				(&operator{shop: s, asksStatus: i%2 == 1}).follow()
			})
		}
	}
}
