//go:build faults

package faults

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/ledger"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/testkit/world"
)

const (
	// resumeWithin is how long delivery may stand still while one primary runs, and has the latest timeline.
	resumeWithin = 3 * time.Minute
	stepsPerSeed = 4
	seedsAtOnce  = 10
)

// randomFailovers runs seeds from SEED on, as many as SEEDS says. Four seeds in a row have each source with each kind of DSN.
func randomFailovers(f *faultRun) {
	first, _ := strconv.Atoi(cmp.Or(os.Getenv("SEED"), "1"))
	count, _ := strconv.Atoi(cmp.Or(os.Getenv("SEEDS"), "4"))
	var (
		running sync.WaitGroup
		results sync.Mutex
		room    = make(chan struct{}, seedsAtOnce)
	)
	for seed := first; seed < first+count; seed++ {
		if polls := seed%2 == 1; polls && f.exactlyOnce() { // polling has no such delivery
			continue
		}
		room <- struct{}{}
		running.Go(func() {
			defer func() { <-room }()
			f.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
				c := newTrio(t, seed)
				c.run()
				results.Lock()
				defer results.Unlock()
				f.recoveries = append(f.recoveries, c.recoveries...)
				f.events += c.proof.Delivered
				f.duplicates += len(c.proof.Duplicated)
			})
		})
	}
	running.Wait()
}

// trio is a primary with two standby servers, writers, and two instances with --recover.
type trio struct {
	*site.Deployment
	random *rand.Rand

	servers   []*servers.PG
	primary   *servers.PG
	syncSlots bool
	clones    int
	// Both proxies follow the primary. Only that of the writers ends its open connections.
	forWriters, forWalferry *netfault.Proxy
	listsHosts              bool
	instances               []*site.Process
	recoveries              []time.Duration
	proof                   ledger.Proof[site.Event] // of the last delivery
}

func hostOf(pg *servers.PG) string { return fmt.Sprint("127.0.0.1:", pg.Port()) }

func newTrio(t *testing.T, seed int) *trio {
	c := &trio{random: rand.New(rand.NewPCG(uint64(seed), 0)), listsHosts: seed%4 < 2}
	c.primary = site.PostgresOf(t, "18", servers.PostgresOptions{})
	c.syncSlots = c.random.IntN(2) == 0
	s := site.On(t, c.primary)
	c.Deployment = &site.Deployment{Site: s, Source: []site.Source{site.WAL, site.Polling}[seed%2], Broker: brokers.Kafka(s)}
	keys := site.Keys{Database: "audit: true", Top: "delivery: " + world.DefaultDelivery}
	c.SetUp(keys)

	c.servers = []*servers.PG{c.primary}
	for range 2 {
		standby, err := c.primary.Standby(t.Context(), c.standbyOptions())
		s.Check(err)
		t.Cleanup(func() { _ = standby.Close() })
		c.servers = append(c.servers, standby)
	}
	c.random.Shuffle(len(c.servers), func(i, j int) { c.servers[i], c.servers[j] = c.servers[j], c.servers[i] })
	c.forWriters = netfault.NewProxy(t, hostOf(c.primary))
	c.forWalferry = netfault.NewProxy(t, hostOf(c.primary))
	hosts := c.forWalferry.Listener.Addr().String()
	if c.listsHosts {
		hosts = hostOf(c.servers[0]) + "," + hostOf(c.servers[1]) + "," + hostOf(c.servers[2])
	}
	c.DSN = strings.Replace(c.primary.DSN(c.Name), hostOf(c.primary), hosts, 1)
	c.Use(keys)
	c.DSN = strings.Replace(c.primary.DSN(c.Name), hostOf(c.primary), c.forWriters.Listener.Addr().String(), 1)
	t.Logf("source: %s, list of hosts: %t, copies of slots: %t", c.Source.Name, c.listsHosts, c.syncSlots)
	return c
}

func (c *trio) standbyOptions() servers.StandbyOptions {
	c.clones++
	return servers.StandbyOptions{Slot: fmt.Sprint("standby", c.clones), SyncSlots: c.syncSlots}
}

func (c *trio) run() {
	steps := []struct {
		name string
		take func()
	}{
		{"switchover", c.switchOver},
		{"crash with lag", func() { c.crashWithLag() }},
		{"killed instance", c.killInstance},
		{"old primary stays", c.letOldPrimaryStay},
		{"old primary freezes", c.freezePrimary},
		{"old primary returns", c.letOldPrimaryReturn},
	}
	c.instances = []*site.Process{c.Run("--recover"), c.Run("--recover")}
	load := c.Load(site.InsertOutbox, 20)
	c.awaitDelivery()
	c.recoveries = nil
	for range stepsPerSeed {
		step := steps[c.random.IntN(len(steps))]
		began := time.Now()
		before := c.primary
		c.T.Logf("step: %s", step.name)
		step.take()
		c.awaitDelivery()
		if c.primary != before {
			c.recloneOthers()
		}
		c.T.Logf("it took %s", short(time.Since(began)))
	}
	load.Stop()
	c.awaitDelivery()
	c.Do(0, "audit")
}

// successor returns a standby server.
func (c *trio) successor() *servers.PG {
	standbys := slices.DeleteFunc(slices.Clone(c.servers), func(pg *servers.PG) bool { return pg == c.primary })
	return standbys[c.random.IntN(len(standbys))]
}

// promote makes a server the primary, and returns the former one.
func (c *trio) promote(next *servers.PG) (old *servers.PG) {
	c.Check(next.Promote(c.T.Context()))
	old, c.primary = c.primary, next
	c.forWalferry.SetUpstream(hostOf(next))
	c.forWriters.SetUpstream(hostOf(next))
	c.forWriters.Reset()
	c.Exec("SELECT") // ends the session of Site.Query
	return old
}

func (c *trio) recloneOthers() {
	for _, pg := range c.servers {
		if pg != c.primary {
			c.Check(c.primary.Reclone(c.T.Context(), pg, c.standbyOptions()))
		}
	}
}

func (c *trio) switchOver() {
	c.Check(c.primary.Stop("fast"))
	c.promote(c.successor())
}

func (c *trio) crashWithLag() (old *servers.PG) {
	next := c.successor()
	c.Check(next.SetConf(c.T.Context(), map[string]string{"primary_conninfo": ""}))
	c.awaitDelivery()
	c.Check(c.primary.Kill())
	return c.promote(next)
}

func (c *trio) killInstance() {
	i := c.random.IntN(len(c.instances))
	c.instances[i].Kill()
	c.instances[i] = c.Run("--recover")
}

func (c *trio) letOldPrimaryStay() { c.endureTwoPrimaries(c.promote(c.successor())) }

func (c *trio) freezePrimary() {
	thaw, err := c.primary.Freeze()
	c.Check(err)
	thaw = sync.OnceFunc(thaw)
	defer thaw()
	old := c.promote(c.successor())
	c.sometimesAwaitDelivery()
	thaw()
	c.endureTwoPrimaries(old)
}

func (c *trio) letOldPrimaryReturn() {
	old := c.crashWithLag()
	c.sometimesAwaitDelivery()
	c.Check(old.Start(c.T.Context()))
	c.endureTwoPrimaries(old)
}

// sometimesAwaitDelivery lets the old primary come back either before or after walferry has left it.
func (c *trio) sometimesAwaitDelivery() {
	if c.random.IntN(2) == 0 {
		c.awaitDelivery()
	}
}

// endureTwoPrimaries waits for what an old primary must cause, and then stops it. A proxy leads to one primary only.
func (c *trio) endureTwoPrimaries(old *servers.PG) {
	if c.listsHosts {
		c.await("the condition of WalferryTwoPrimaries", func() error {
			if !slices.Contains(c.gauges("two_primaries"), "1") {
				return fmt.Errorf("the gauges are %q", c.gauges("two_primaries"))
			}
			return nil
		})
	} else {
		c.awaitDelivery()
	}
	c.Check(old.Stop("immediate"))
	if c.listsHosts { // the next step must raise it again
		c.awaitDelivery()
		c.await("the end of WalferryTwoPrimaries", func() error {
			if slices.Contains(c.gauges("two_primaries"), "1") {
				return errors.New("its condition holds")
			}
			return nil
		})
	}
}

func (c *trio) gauges(name string) (values []string) {
	for _, p := range c.instances {
		values = append(values, p.Metric(fmt.Sprintf("walferry_%s{database=%q}", name, c.Name)))
	}
	return values
}

// await fails if check does so for resumeWithin, if an instance ends, or if an audit raises an alarm.
func (c *trio) await(what string, check func() error) time.Duration {
	c.T.Helper()
	for began := time.Now(); ; <-time.After(time.Second) {
		if slices.ContainsFunc(c.instances, (*site.Process).Ended) {
			c.T.Fatalf("an instance has ended before %s", what)
		}
		for _, unsent := range c.gauges("audit_unsent_rows") {
			if unsent != "" && unsent != "0" {
				c.T.Fatalf("the audit reports %s unsent rows", unsent)
			}
		}
		err := check()
		took := time.Since(began)
		if err == nil {
			return took
		}
		if took > resumeWithin {
			c.T.Fatalf("waited %s for %s: %v", resumeWithin, what, err)
		}
	}
}

// kept returns the events that the primary has.
func (c *trio) kept() (events []site.Event) {
	c.Check(json.Unmarshal([]byte(c.Query("SELECT coalesce(json_agg(payload), '[]') FROM outbox")), &events))
	return events
}

// awaitDelivery writes an event, and waits until Kafka has all rows of the primary, in the order of each key.
func (c *trio) awaitDelivery() {
	c.T.Helper()
	c.Exec(site.InsertOutbox, "probe", fmt.Sprintf(`{"key":"probe","seq":%d}`, time.Now().UnixMicro()))
	var kept ledger.Ledger[site.Event]
	kept.Settle(ledger.Committed, c.kept()...)
	took := c.await("the rows that the primary has", func() error {
		payloads := c.Payloads()
		delivered := make([]site.Event, len(payloads))
		for i, payload := range payloads {
			c.Check(json.Unmarshal(payload, &delivered[i]))
		}
		proof := kept.Check(delivered)
		c.proof = proof
		if len(proof.OutOfOrder) > 0 {
			c.T.Fatalf("out of order: %v", proof.OutOfOrder)
		}
		if len(proof.Lost) > 0 {
			return fmt.Errorf("%d are missing, such as %v", len(proof.Lost), proof.Lost[0])
		}
		return nil
	})
	c.recoveries = append(c.recoveries, took)
}
