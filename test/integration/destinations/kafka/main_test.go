// Package kafka tests the binary with limits and rights that Kafka's administrators set, and with the partitions of other producers.
package kafka

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

var sharedServer = sync.OnceValues(func() (*servers.Broker, error) {
	b, err := servers.Kafka(context.Background(), servers.KafkaOptions{
		Listeners: map[string]string{"USERS": "SASL_PLAINTEXT"},
		Properties: map[string]string{
			"authorizer.class.name":                       "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
			"allow.everyone.if.no.acl.found":              "true",
			"listener.name.users.sasl.enabled.mechanisms": "PLAIN",
			"listener.name.users.plain.sasl.jaas.config":  `org.apache.kafka.common.security.plain.PlainLoginModule required user_team="secret";`,
		},
	})
	if err == nil {
		site.AtExit(b.Close)
	}
	return b, err
})

// tenant is a deployment that logs in as the user team.
type tenant struct {
	*site.Site
	addr  string
	admin *kadm.Client
	topic string
	// configure writes the file, with more keys for kafka.
	configure func(keys string)
}

// eachDelivery runs test after `walferry init`.
func eachDelivery(t *testing.T, test func(*testing.T, tenant)) {
	t.Parallel()
	for _, delivery := range []string{"at_least_once", "exactly_once"} {
		t.Run(delivery, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			server, err := sharedServer()
			s.Check(err)
			admin, err := kadm.NewOptClient(kgo.SeedBrokers(server.Addr()))
			s.Check(err)
			t.Cleanup(admin.Close)
			site.Await(t, "a coordinator", func() error { return admin.FindTxnCoordinators(t.Context(), s.Name)[s.Name].Err })
			configure := func(keys string) {
				s.Configure(fmt.Sprintf(`
databases: [{name: $NAME, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox, topic: '$NAME.{aggregatetype}'}]}]
kafka: {brokers: '%s', dead_letter_topic: $NAME-dead, sasl: {mechanism: PLAIN, username: team, password: secret}, %s}
checkpoint: {topic: $NAME-state, interval: 100ms}
delivery: %s`, server.ListenerAddr("USERS"), keys, delivery))
			}
			configure("")
			s.Do(0, "init")
			test(t, tenant{s, server.Addr(), admin, s.Name + ".order", configure})
		})
	}
}

func (n tenant) values() (all []string) {
	brokers.ReadKafka(n.T, []string{n.addr}, brokers.Topic(n.topic), func(r *kgo.Record) { all = append(all, string(r.Value)) })
	return all
}

// runToEnd starts a run that ends after the events so far.
func (n tenant) runToEnd() *site.Process {
	return n.Run("--until-lsn", n.Query("SELECT pg_current_wal_lsn()::text"))
}
