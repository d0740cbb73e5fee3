package nats

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// passesALargeEvent checks that an event of 100 kB becomes a dead letter, between the events 1 and 2 of another key.
func passesALargeEvent(s *site.Site, reason string) {
	s.Do(0, "init")
	insert(s, 1, 1)
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'large', 'placed', to_jsonb(repeat('x', 100000)))")
	insert(s, 2, 2)
	s.Do(0, "run --until-lsn "+s.Query("SELECT pg_current_wal_lsn()"))
	s.Do(0, "dlq list", reason)
}

func TestMaxPayloadOfTheAccount(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{Config: "accounts {A {jetstream: enabled, limits {max_payload: 65536}, users: [{user: a, password: a}]}}\nno_auth_user: a"})
	for range 50 {
		c, err := w.broker().Connect(t.Context())
		must(t, err)
		limit := c.MaxPayload()
		c.Close()
		if limit != 65536 {
			t.Fatalf("a new connection knows the limit %d", limit)
		}
	}
	s := w.site("", "on_poison: dead_letter", "")
	passesALargeEvent(s, "max_payload")
	if strings.Contains(s.Said(), "maximum payload exceeded") {
		t.Error("a session has failed, because it has not known the limit")
	}
	w.holds("1 2")
}
