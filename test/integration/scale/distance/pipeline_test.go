package distance

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/netfault"
	"github.com/walferry/walferry/internal/testkit/site"
)

// The endpoint does not get the first event until the dead letter and the event after it have passed.
func TestADeadLetterWaitsForNoEarlierEvent(t *testing.T) {
	t.Parallel()
	var release func()
	r := newRemote(t, sharedPostgres(t), 1, func(s *site.Site) site.Broker {
		e := brokers.NewEndpoint(s, nil)
		direct := e.Server.Listener.Addr().String()
		proxy := netfault.NewProxy(t, direct)
		_, release = proxy.HoldAt(`"a1"`)
		e.URL = strings.Replace(e.URL, direct, proxy.Listener.Addr().String(), 1)
		return e
	})
	release = sync.OnceFunc(release)
	defer release()
	r.setUpForLetters()
	r.Run().AwaitState("streaming")
	r.Write("b1") // the endpoint gets more requests at a time once it has answered one
	r.Expect("b1")
	r.Write("a1")
	afterFirst := r.Query("SELECT pg_current_wal_insert_lsn()")
	r.insert(1, 1)
	r.Write("c1")
	r.AwaitQuery("1", "SELECT count(*) FROM walferry_state.dead_letters")
	r.Expect("b1 c1")
	if r.Query("SELECT confirmed_flush_lsn >= $2 FROM pg_replication_slots WHERE slot_name = $1", r.Name, afterFirst) == "true" {
		t.Error("the slot has passed an event that is not acknowledged")
	}
	release()
	r.Expect("a1 b1 c1")
	r.CaughtUp()
}

// Each event has a transaction of its own, and so a chunk.
func TestExactlyOnceWithManyRecordsInFlight(t *testing.T) {
	t.Parallel()
	const events = 60_000
	r := newRemote(t, sharedPostgres(t), 5, brokers.Kafka)
	r.setUp(site.Keys{Top: "delivery: exactly_once", Sink: "max_buffered: 1GiB"})
	_, err := r.Connect().Exec(t.Context(), fmt.Sprintf(`DO $$ BEGIN
		SET synchronous_commit = off;
		FOR n IN 1..%d LOOP
			INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', n, 'placed', '1');
			COMMIT;
		END LOOP; END $$`, events))
	r.Check(err)
	bridge := r.Run()
	r.CaughtUp()
	if got := len(r.Broker.Messages()); got != events {
		t.Errorf("got %d records, want %d", got, events)
	}
	bridge.Stop()
}
