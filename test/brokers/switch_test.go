package brokers

import (
	"fmt"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// A dead letter of polling parks its key across the switch, and is retried from the WAL's side.
func TestSwitchFromPolling(t *testing.T) {
	onEachBroker(t, false, func(s *scene) {
		const topic = "outbox.event.order"
		s.DSN = site.On(s.T, site.Postgres(s.T, servers.PostgresOptions{})).DSN // a slot waits for the transactions of all databases
		configure := func(source, sink string) {
			s.Configure(fmt.Sprintf("databases: [{name: $NAME, dsn: '$DSN', %s, outbox: [{table: outbox, on_poison: dead_letter, park_keys: true}]}]\nsink: {%s: {url: '%s'}, %s}",
				source, s.name, s.url(), sink))
		}
		configure("source: poll", "max_record: 1KiB")
		s.Do(0, "init")
		s.listen()
		poller := s.Run()
		s.write("a1", "a2!", "b1")
		s.mustHave(topic, "a1 b1")
		poller.Stop()
		s.write("a3", "b2")
		s.Do(0, "switch-to-wal", "published the last 1 rows")
		s.write("a4", "b3")
		configure("slot: walferry_$NAME, publication: walferry", "")
		s.Run()
		s.mustHave(topic, "a1 b1 b2 b3")
		s.Do(0, "prune --keep 1ms", "deleted 4 rows", "kept 3 old rows of open dead letters")
		s.Do(0, "dlq retry", "3 published")
		s.mustHave(topic, "a1 a2! a3 a4 b1 b2 b3")
	})
}
