package sqs

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/sink/window"
)

// publishEqualEvents backfills one event of each of three tenants, and streams another. One transaction writes each three.
func publishEqualEvents(s *site.Site, b site.Broker, topic string) []site.Message {
	var insert string
	for i := range 3 {
		s.Exec(fmt.Sprintf(`CREATE SCHEMA tenant_%d;
			CREATE TABLE tenant_%[1]d.outbox (id bigserial, aggregatetype text, aggregateid text, type text, payload json)`, i))
		insert += fmt.Sprintf("INSERT INTO tenant_%d.outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', '1', 'Placed', '1');", i)
	}
	keys := b.Keys()
	s.Configure(fmt.Sprintf("databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: 'tenant_*.outbox', topic: '%s'}]}]\n"+
		"sink: {%s}\nstate: {store: postgres}", topic, keys.Sink))

	s.Exec(insert)
	s.Do(0, "init --backfill")
	s.Exec(insert)
	s.Do(0, "run --until-lsn "+s.Query("SELECT pg_current_wal_lsn()::text"))
	return b.Messages()
}

func TestNoBrokerDropsTheEqualEventOfATenant(t *testing.T) {
	for name, broker := range map[string]func(*site.Site) site.Broker{"jetstream": brokers.JetStream, "fifo": brokers.SQS, "webhook": brokers.Webhook} {
		t.Run(name, func(t *testing.T) {
			s := site.New(t)
			tables := map[string]int{}
			for _, m := range publishEqualEvents(s, broker(s), "$NAME.order") {
				tables[m.Headers["walferry-table"]]++
			}

			if got, want := fmt.Sprint(tables), "map[shop/tenant_0.outbox:2 shop/tenant_1.outbox:2 shop/tenant_2.outbox:2]"; got != want {
				t.Errorf("got the events %s, want %s", got, want)
			}
		})
	}
}

func TestEachTenantHasItsOwnWebhookIDs(t *testing.T) {
	for topic, keepsIDs := range map[string]bool{"orders": false, "{table.schema}.orders": true} {
		s := site.New(t)
		endpoint := brokers.NewEndpoint(s, nil)
		publishEqualEvents(s, endpoint, topic)

		ids := map[string]bool{}
		for _, e := range endpoint.Events() {
			ids[e.WebhookID] = true
			released := "msg_" + window.Digest([]byte("shop"), nil, []byte(e.Topic), []byte(e.Headers["id"]), e.Key, []byte("Placed"), e.Value)
			if got := e.WebhookID == released; got != keepsIDs {
				t.Errorf("topic %s: the id is that of 0.11.0: %t, want %t", topic, got, keepsIDs)
			}
		}
		if len(ids) != 6 {
			t.Errorf("topic %s: got %d ids, want 6", topic, len(ids))
		}
	}
}
