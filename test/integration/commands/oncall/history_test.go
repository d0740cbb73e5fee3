package oncall

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// placeAndPay writes two events of key 42. Their ids have the times of 1 and 2 March 2026.
func placeAndPay(s *site.Site) {
	s.Exec(`INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload) VALUES
		('019ca8d6-9100-7000-8000-000000000001', 'order', '42', 'OrderPlaced', '"secret"'),
		('019cadfc-ed00-7000-8000-000000000002', 'order', '42', 'OrderPaid', '"secret"')`)
}

func TestTailAndFindShowTheDayAndTheType(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		broker func(*site.Site) site.Broker
		table  string
	}{
		"eventType":   {brokers.Kafka, "headers: {eventType: type}"},
		"own header":  {brokers.Kafka, "headers: {kind: type, eventType: aggregatetype}"},
		"CloudEvents": {brokers.JetStream, "format: cloudevents_binary"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := site.New(t)
			d := &site.Deployment{Site: s, Source: site.WAL, Broker: c.broker(s)}
			d.SetUp(site.Keys{Table: c.table})
			d.Run()
			placeAndPay(s)
			d.CaughtUp()
			day := d.Query("SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-')") // the beginning of a date
			lines := strings.Split(d.Do(0, "tail --since 7d --count 2"), "\n")
			for i, kind := range []string{"OrderPlaced", "OrderPaid"} {
				if !strings.HasPrefix(lines[i], day) || !strings.Contains(lines[i], " type="+kind+" ") {
					t.Errorf("got %q, want the date and the type %s", lines[i], kind)
				}
			}
			d.Exec("DELETE FROM outbox WHERE type = 'OrderPlaced'")
			if said := d.Do(0, "find --key 42", "OrderPlaced", "OrderPaid", "time "+day); strings.Contains(said, "secret") {
				t.Errorf("find prints a payload:\n%s", said)
			}
		})
	}
}

func TestFindShowsTheDayOfARowWithoutARecord(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	d := &site.Deployment{Site: s, Source: site.WAL, Broker: brokers.Webhook(s)}
	d.SetUp()
	placeAndPay(s)
	d.Do(0, "find --key 42", "OrderPlaced", "2026-03-01T", "OrderPaid", "2026-03-02T")
}

func TestFindIsBriefAboutEntriesWithoutTheKey(t *testing.T) {
	t.Parallel()
	s := site.New(t)
	var entries []string
	for _, table := range []string{"bills", "outbox", "users"} {
		entries = append(entries, fmt.Sprintf("{name: $NAME_%[1]s, dsn: '$DSN', slot: $NAME_%[1]s, publication: %[1]s, outbox: [{table: %[1]s, topic: $NAME.%[1]s}]}", table))
	}
	s.Configure(fmt.Sprintf("databases: [%s]\nkafka: {brokers: '%s'}\nstate: {store: postgres}", strings.Join(entries, ", "), strings.Join(site.Kafka(t), ",")))
	s.Do(0, "init")
	placeAndPay(s)
	others := fmt.Sprintf("%[1]s_bills, %[1]s_users: no row", s.Name)
	for _, line := range []string{"find --key 42", "find 019ca8d6-9100-7000-8000-000000000001"} {
		if said := s.Do(0, line, "OrderPlaced", others); strings.Contains(said, "unknown") {
			t.Errorf("%s calls something unknown:\n%s", line, said)
		}
	}
	s.Do(1, "find --key 43", fmt.Sprintf("%[1]s_bills, %[1]s_outbox, %[1]s_users: no row", s.Name))
	s.Do(1, "find 019ca8d6-9100-7000-8000-000000000003", "unknown", "no outbox table has")

	s.Exec("ALTER TABLE users RENAME aggregateid TO other")
	s.Do(0, "find --key 42", s.Name+"_bills: no row, dead letter or record was found\n",
		s.Name+"_users: no row, dead letter or record was found in what could be read", "cannot be read")
}
