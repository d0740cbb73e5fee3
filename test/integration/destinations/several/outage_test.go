package several

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	outage   = flag.Duration("outage", 3*time.Second, "for how long at least one endpoint is down")
	kills    = flag.Int("kills", 2, "how often walferry is killed meanwhile")
	rate     = flag.Int("rate", 100, "events a second")
	baseline = flag.Duration("baseline", 0, "if not 0, measure the latency for so long before the outage, and compare that during the outage with it")
)

// insertOld is the statement of a load whose rows keep may delete at once. The payload gets the time of the insert.
const insertOld = `INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES (uuidv7('-1 hour'), 'order', $1, 'placed',
	($2::jsonb || jsonb_build_object('written', clock_timestamp()))::json)`

// slowerAtMost is the factor by which an outage may raise the median latency of the other destinations.
const slowerAtMost = 1.5

func TestOutageAndKills(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	shop := newEntry(s, "shop", site.WAL, brokers.Kafka(s))
	shop.keys = "keep: 1m, "
	billing, healthy := newHook(s, "billing", site.WAL)
	partner, failing := newHook(s, "partner", site.WAL)
	configure(shop, billing, partner)
	s.Do(0, "init")

	load := s.Load(insertOld, *rate)
	p := s.Run()
	var meters []*meter
	// steady waits until the healthy destinations have no backlog, and then lets the time pass.
	steady := func(d time.Duration) period {
		shop.awaitPassed()
		billing.awaitPassed()
		began := time.Now()
		<-time.After(d)
		return period{began, time.Now()}
	}
	var before, during []period
	partner.awaitPassed()
	if *baseline > 0 {
		steady(*baseline / 4) // Kafka has the topic then, and has compiled its code
		meters = []*meter{meterOfKafka(t, shop.Topic()), meterOfEndpoint(t, healthy)}
		before = append(before, steady(*baseline))
	}

	failing.SetJudge(dropConnections)
	down := time.Now()
	const countSince = "SELECT count(*) FROM outbox WHERE (payload->>'written')::timestamptz > $1"
	for range *kills {
		during = append(during, steady(*outage/time.Duration(*kills+1)))
		p.Kill()
		p = s.Run()
	}
	during = append(during, steady(*outage/time.Duration(*kills+1)))

	load.Prove(shop.Payloads)
	load.Prove(billing.Payloads)
	site.Await(t, "keep to leave rows for the endpoint", func() error {
		if kept := p.Metric(`walferry_prune_kept_rows{database="shop",reason="other_reader"}`); kept == "" || kept == "0" {
			return fmt.Errorf("it has left %q", kept)
		}
		return nil
	})
	if got, want := s.Query(countSince, down), fmt.Sprint(countWrittenSince(t, billing.Payloads(), down)); got != want || got == "0" {
		t.Errorf("the table has %s rows from the outage, want all %s", got, want)
	}
	t.Logf("the endpoint was down for %v, with %d kills", time.Since(down).Round(time.Second), *kills)

	failing.SetJudge(nil)
	load.Prove(partner.Payloads)
	p.Stop()
	s.Run() // it releases and deletes rows soon after its start, and later only every few minutes
	s.AwaitQuery("0", "SELECT count(*) FROM outbox")

	for _, m := range meters {
		usual := m.median(before)
		got := m.median(during)
		ratio := float64(got) / float64(usual)
		t.Logf("%s: median latency %v before the outage, %v during it: %.2f times", m.name, usual, got, ratio)
		if ratio > slowerAtMost {
			t.Errorf("%s: got %.2f times the latency, want at most %v", m.name, ratio, slowerAtMost)
		}
	}
}
