// Package mirror follows docs/guides/mirror.md: a move and a failover to a mirrored Kafka cluster.
package mirror

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/repo"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

const (
	exitDefects = 68

	inPostgres  = "state: {store: postgres}"
	exactlyOnce = "delivery: exactly_once"
	fromWAL     = "slot: $NAME, publication: p, retain: {max_bytes: 1GiB}"
	audited     = fromWAL + ", audit: true"
	polled      = "source: poll, poll: {interval: 100ms, lease: 3s}"
)

type clusters struct{ old, new *servers.Broker }

func startClusters(t *testing.T) clusters {
	start := func() *servers.Broker {
		broker, err := servers.Kafka(t.Context(), servers.KafkaOptions{Properties: site.NeverFenced()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = broker.Close() })
		return broker
	}
	return clusters{old: start(), new: start()}
}

// setup has keys of the database and of the file.
type setup struct{ database, top string }

// shop is a deployment that changes from one cluster to the other. Its events are numbered from 1.
type shop struct {
	*site.Site
	clusters
	setup
	prefix  string // of all its topics
	bridge  *site.Process
	written int
}

// newShop returns a running shop with 150 delivered rows. The records of the first 100 have expired.
func newShop(t *testing.T, c clusters, keys setup, prefix string) *shop {
	// On a shared server, the transactions of other tests would keep settle from covering the newest rows.
	s := &shop{Site: site.On(t, site.Postgres(t, servers.PostgresOptions{})), clusters: c, setup: keys, prefix: prefix}
	s.use(s.old)
	s.Do(0, "init")
	s.bridge = s.Run()
	s.write(100)
	s.await(s.old)
	admin := kadm.NewClient(s.client(s.old))
	ends, err := admin.ListEndOffsets(t.Context(), s.events())
	s.Check(err)
	deleted, err := admin.DeleteRecords(t.Context(), ends.Offsets())
	s.Check(err)
	s.Check(deleted.Error())
	s.write(50)
	s.await(s.old)
	return s
}

func (s *shop) events() string      { return s.prefix + "outbox.event.order" }
func (s *shop) checkpoints() string { return s.prefix + "walferry.checkpoints" }

func (s *shop) use(cluster *servers.Broker) {
	checkpoints := ", topic: " + s.checkpoints()
	letters := ", dead_letter_topic: " + s.prefix + "walferry.dead-letters"
	if s.top == inPostgres {
		checkpoints = ""
		letters = ""
	}
	s.Configure(fmt.Sprintf(`
databases: [{name: $NAME, dsn: '$DSN', %s, outbox: [{table: outbox, topic: '%s'}]}]
kafka: {brokers: '%s', topics: {partitions: 3}%s}
checkpoint: {interval: 100ms%s}
%s`, s.database, s.events(), cluster.Addr(), letters, checkpoints, s.top))
}

func (s *shop) client(cluster *servers.Broker, options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(options, kgo.SeedBrokers(cluster.Addr()), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	s.Check(err)
	s.T.Cleanup(client.Close)
	return client
}

func (s *shop) write(rows int) {
	s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', n % 7, 'placed', to_json(n) FROM generate_series($1::int, $2) n`, s.written+1, s.written+rows)
	s.written += rows
}

func (s *shop) records(cluster *servers.Broker, topic string) (all []*kgo.Record) {
	brokers.ReadKafka(s.T, []string{cluster.Addr()}, brokers.Topic(topic), func(r *kgo.Record) { all = append(all, r) })
	return all
}

// copies counts the records of each event.
func (s *shop) copies(cluster *servers.Broker) map[string]int {
	counts := map[string]int{}
	for _, r := range s.records(cluster, s.events()) {
		counts[string(r.Value)]++
	}
	return counts
}

// await waits until a cluster has the last event of each key, and a checkpoint that covers them if it keeps those.
func (s *shop) await(cluster *servers.Broker) {
	s.T.Helper()
	site.Await(s.T, "the last events", func() error {
		copies := s.copies(cluster)
		for n := s.written - 6; n <= s.written; n++ {
			if copies[fmt.Sprint(n)] == 0 {
				return fmt.Errorf("event %d is missing", n)
			}
		}
		return nil
	})
	if s.database != polled && s.top != inPostgres {
		s.CaughtUp()
	}
}

// expectOnce checks that the new cluster has each event from first on once, and no other record.
func (s *shop) expectOnce(first int) {
	s.T.Helper()
	copies := s.copies(s.new)
	for n := first; n <= s.written; n++ {
		if got := copies[fmt.Sprint(n)]; got != 1 {
			s.T.Fatalf("got %d records of event %d, want 1", got, n)
		}
	}
	if want := s.written - first + 1; len(copies) != want {
		s.T.Fatalf("got %d events, want %d", len(copies), want)
	}
}

type plan struct{ Rows, Repeats int }

// repair runs a repair without a question, and returns what it has announced.
func (s *shop) repair(command string) plan {
	s.T.Helper()
	var plans []plan
	s.Check(json.Unmarshal([]byte(s.Do(0, command+" --yes --json")), &plans))
	return plans[0]
}

func (s *shop) expectPlan(want plan) {
	s.T.Helper()
	if got := s.repair("repair --dry-run"); got != want {
		s.T.Errorf("got the plan %+v, want %+v", got, want)
	}
}

// section returns the text below a heading of the guide.
func (s *shop) section(heading string) string {
	page, err := os.ReadFile(repo.Path("docs/guides/mirror.md"))
	s.Check(err)
	_, text, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// commands returns the arguments of the commands in a section, which must have so many.
func (s *shop) commands(heading string, want int) (all []string) {
	for _, match := range regexp.MustCompile(`(?m)^ {4}walferry (.*)$`).FindAllStringSubmatch(s.section(heading), -1) {
		all = append(all, match[1])
	}
	if len(all) != want {
		s.T.Fatalf("section %q has the commands %q, want %d", heading, all, want)
	}
	return all
}
