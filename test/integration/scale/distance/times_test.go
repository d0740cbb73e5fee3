//go:build speed

package distance

import (
	"flag"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	base  = flag.String("base", "da4b2144", "the commit to compare with")
	pairs = flag.Int("pairs", 3, "how often each version is measured")
)

// comparison measures today's walferry and the base in turns.
type comparison struct {
	t       *testing.T
	release string
	kafka   *servers.Broker
	toKafka *netfault.Distance
}

// figures are the results of one run, by their names.
type figures map[string]float64

func (c *comparison) measure(t *testing.T, job func(binary string) figures) {
	samples := site.Samples{}
	defer samples.Log(t)
	for range *pairs {
		before := job(c.release)
		for name, now := range job(site.Binary(t)) {
			samples.Add(name, now)
			samples.Add(name+", base", before[name])
			samples.Add(name+", ratio", now/before[name])
		}
	}
}

func seconds(do func()) float64 {
	began := time.Now()
	do()
	return time.Since(began).Seconds()
}

// distantKafka is the comparison's Kafka, which walferry reaches through a proxy.
type distantKafka struct {
	site.Broker
	direct, proxy string
}

func (k distantKafka) Keys() site.Keys {
	keys := k.Broker.Keys()
	keys.Top = strings.Replace(keys.Top, k.direct, k.proxy, 1)
	return keys
}

func (c *comparison) broker(s *site.Site) site.Broker {
	return distantKafka{brokers.WithLZ4(brokers.KafkaTopicOn(s, c.kafka, "")), c.kafka.Addr(), c.toKafka.Addr()}
}

func largePostgres(t *testing.T) *servers.PG {
	return site.Postgres(t, servers.PostgresOptions{Settings: map[string]string{"max_connections": "100", "max_replication_slots": "25", "max_wal_senders": "41"}})
}

func TestTimes(t *testing.T) {
	c := &comparison{t: t, release: site.Release(t, *base), toKafka: netfault.NewDistance(t, "")}
	var err error
	c.kafka, err = servers.Kafka(t.Context(), servers.KafkaOptions{
		Listeners: map[string]string{"FAR": "PLAINTEXT"}, Advertised: map[string]string{"FAR": c.toKafka.Addr()},
		Properties: map[string]string{
			"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"allow.everyone.if.no.acl.found": "true",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.kafka.Close() })
	c.toKafka.SetUpstream(c.kafka.ListenerAddr("FAR"))
	for _, job := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"connections", c.connections},
		{"doctor", c.doctor},
		{"reconcile", c.reconcile},
		{"letters", c.letters},
		{"start", c.start},
		{"busy entry", c.busyEntry},
		{"hidden limit", c.hiddenLimit},
	} {
		c.toKafka.Set(0)
		t.Run(job.name, job.run)
	}
}

func (c *comparison) connections(t *testing.T) {
	pg := largePostgres(t)
	c.measure(t, func(binary string) figures {
		r := newRemote(t, pg, 1, brokers.Webhook)
		r.Binary = binary
		r.configure(r.databases, site.Keys{})
		found := figures{}
		for _, command := range []string{"init", "doctor", "status"} {
			traffic := r.postgres.During(func() { r.Start(command).Wait() })
			found[command+", connections"] = float64(traffic.Connections)
			found[command+", round trips"] = float64(len(traffic.Requests))
		}
		return found
	})
}

func (c *comparison) doctor(t *testing.T) {
	r := newRemote(t, largePostgres(t), 20, c.broker)
	r.setUp(site.Keys{})
	r.postgres.Set(10 * time.Millisecond)
	c.toKafka.Set(10 * time.Millisecond)
	c.measure(t, func(binary string) figures {
		r.Binary = binary
		return figures{"seconds": seconds(func() { r.Start("doctor").Wait() })}
	})
}

func (c *comparison) reconcile(t *testing.T) {
	r := newRemote(t, largePostgres(t), 1, c.broker)
	r.setUp(site.Keys{})
	r.insert(200_000, 0)
	r.Run()
	r.CaughtUp()
	r.postgres.Set(40 * time.Millisecond)
	c.measure(t, func(binary string) figures {
		r.Binary = binary
		var took float64
		traffic := r.postgres.During(func() { took = seconds(func() { r.Do(0, "reconcile") }) })
		return figures{"seconds": took, "round trips for the table": float64(count(traffic, "fetch 500"))}
	})
}

func (c *comparison) letters(t *testing.T) {
	r := newRemote(t, largePostgres(t), 1, distantWebhook(100*time.Millisecond))
	r.setUpForLetters()
	c.measure(t, func(binary string) figures {
		r.Binary = binary
		r.insert(1000, 0)
		without := seconds(r.drain)
		r.insert(1000, 10)
		with := seconds(r.drain)
		return figures{"seconds with letters": with, "times the time without": with / without}
	})
}

// follow returns a consumer of the events that is not distant.
func (c *comparison) follow(r *remote) *kgo.Client {
	client, err := kgo.NewClient(kgo.SeedBrokers(c.kafka.Addr()), kgo.ConsumeTopics(r.Topic()), kgo.FetchMaxWait(100*time.Millisecond))
	r.Check(err)
	r.T.Cleanup(client.Close)
	return client
}

// receive waits for n records, and returns when the first had arrived.
func receive(r *remote, consumer *kgo.Client, n int) (first time.Time) {
	for n > 0 {
		fetches := consumer.PollFetches(r.T.Context())
		r.Check(fetches.Err())
		if first.IsZero() {
			first = time.Now()
		}
		n -= fetches.NumRecords()
	}
	return first
}

func (c *comparison) start(t *testing.T) {
	r := newRemote(t, largePostgres(t), 1, c.broker)
	r.setUp(site.Keys{})
	r.insert(1, 0)
	r.drain()
	consumer := c.follow(r)
	receive(r, consumer, 1)
	r.postgres.Set(40 * time.Millisecond)
	c.toKafka.Set(40 * time.Millisecond)
	c.measure(t, func(binary string) figures {
		r.Binary = binary
		found := figures{}
		untilEvent := func(name string, do func()) {
			var ofKafka netfault.Traffic
			ofPostgres := r.postgres.During(func() {
				ofKafka = c.toKafka.During(func() {
					found[name+", seconds"] = seconds(func() {
						do()
						receive(r, consumer, 1)
					})
				})
			})
			found[name+", round trips to Postgres"] = float64(len(ofPostgres.Requests))
			found[name+", round trips to Kafka"] = float64(len(ofKafka.Requests))
		}
		r.insert(1, 0)
		var leader *site.Process
		untilEvent("start", func() { leader = r.Start("run") })
		standby := r.Run()
		standby.AwaitState("standby")
		leader.Stop()
		untilEvent("takeover", func() { r.insert(1, 0) })
		standby.Stop()
		return found
	})
}

func (c *comparison) busyEntry(t *testing.T) {
	r := newRemote(t, largePostgres(t), 20, c.broker)
	r.setUp(site.Keys{})
	r.Exec("ALTER TABLE outbox SET (autovacuum_enabled = off)")
	r.insert(1, 0)
	r.configure(r.databases[:1], site.Keys{})
	r.drain()
	consumer := c.follow(r)
	receive(r, consumer, 1)
	c.toKafka.Set(40 * time.Millisecond)
	rate := func(entries, events int, keys site.Keys) float64 {
		r.configure(r.databases[:entries], keys)
		bridge := r.Run()
		defer bridge.Stop()
		site.Await(t, "the entries", func() error {
			if _, page := bridge.Get("/readyz"); strings.Count(page, " ready role=leader") < entries {
				return fmt.Errorf("not all lead: %s", page)
			}
			return nil
		})
		r.Exec("CHECKPOINT") // or one would fall into the same run of each pair
		r.insert(events, 0)
		return float64(events) / time.Since(receive(r, consumer, events)).Seconds()
	}
	c.measure(t, func(binary string) figures {
		r.Binary = binary
		const events = 500_000
		alone := rate(1, events, site.Keys{})
		among := rate(20, events, site.Keys{Sink: "max_buffered: 340MiB"})
		return figures{"events a second, alone": alone, "events a second, among twenty": among, "share of the rate alone": among / alone}
	})
}

// hiddenLimit measures a backlog for a topic without DESCRIBE_CONFIGS.
func (c *comparison) hiddenLimit(t *testing.T) {
	r := newRemote(t, largePostgres(t), 1, c.broker)
	r.setUp(site.Keys{})
	r.Exec("ALTER TABLE outbox SET (autovacuum_enabled = off)")
	r.insert(1, 0)
	r.drain()
	consumer := c.follow(r)
	receive(r, consumer, 1)

	readAndWrite := kadm.NewACLs().Topics(r.Topic()).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpRead, kadm.OpWrite)
	created, err := kadm.NewClient(consumer).CreateACLs(t.Context(), readAndWrite.Allow("User:ANONYMOUS").AllowHosts())
	r.Check(err)
	r.Check(created[0].Err)

	c.measure(t, func(binary string) figures {
		const events = 500_000
		r.Binary = binary
		bridge := r.Run()
		defer bridge.Stop()
		bridge.AwaitState("streaming")

		found := figures{}
		for _, roundTrip := range []time.Duration{0, 40 * time.Millisecond} {
			c.toKafka.Set(roundTrip)
			r.Exec("CHECKPOINT")
			r.insert(events, 0)
			found[fmt.Sprint("events a second at ", roundTrip)] = events / time.Since(receive(r, consumer, events)).Seconds()
		}
		return found
	})
}
