//go:build rabbitmq

package rabbitmq

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/site"
)

const missingBinding = `no queue takes the events with routing key "outbox.event.order": bind a durable queue to exchange "walferry" with that key`

func TestAnEventWithoutAQueueWaitsWhateverOnPoisonSays(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "on_poison: dead_letter")
	for n := range 3 {
		w.insert("order", "k", n)
	}
	written := w.Query("SELECT pg_current_wal_lsn()")
	p := w.Run()
	p.AwaitState("blocked", missingBinding)
	p.AwaitOutput("bind a durable queue")
	p.Stop()
	if w.Query("SELECT confirmed_flush_lsn >= $2 FROM pg_replication_slots WHERE slot_name = $1", w.Name, written) != "false" {
		t.Error("the slot has passed events that no queue has")
	}
	p = w.Run()
	p.AwaitState("blocked")
	w.bind("q", orders)
	w.CaughtUp()
	p.AwaitState("streaming")
	if got, letters := numbers(w.read("q")), w.Query("SELECT count(*) FROM walferry_state.dead_letters"); got != "0 1 2" || letters != "0" {
		t.Errorf("got %s and %s dead letters, want 0 1 2 and none", got, letters)
	}
}

func TestAnEventWithoutAQueueCanBeGivenUp(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", orders)
	w.insert("order", "k", 1)
	w.insert("typo", "k", 2)
	w.insert("order", "k", 3)
	w.Run()
	id := w.Query("SELECT id FROM outbox WHERE aggregatetype = 'typo'")
	w.AwaitDo(0, "dlq show", "failing at event", id)
	w.Do(0, "dlq add "+id)
	w.CaughtUp()
	if got := numbers(w.read("q")); got != "1 3" {
		t.Errorf("got %s, want 1 3", got)
	}
}

func TestABackfillAdvisesOnPoisonForARefusedRow(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exchange("walferry", amqp.ExchangeTopic, nil)
	w.queue("q", nil)
	w.bind("q", orders)
	w.Exec("CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload text)")
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'k', 'placed', repeat('x', $1))", maxMessage+1)
	w.configure("", "max_record: 2MiB", "")
	w.Do(65, "init --backfill", "on_poison: dead_letter sets it aside")
	w.configure("", "max_record: 2MiB", "on_poison: dead_letter")
	w.Do(0, "init --backfill")
	w.AwaitQuery("refused", "SELECT kind FROM walferry_state.dead_letters")
}

func TestUnbindUnderLoad(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.queue("quorum", quorum)
	p, load := w.Run(), w.Load(site.InsertOutbox, 400)
	for range 4 {
		p.AwaitState("blocked")
		w.bind("quorum", orders)
		p.AwaitState("streaming")
		w.unbind("quorum", orders)
	}
	w.bind("quorum", orders)
	if proof := load.Prove(func() [][]byte { return w.bodies("quorum") }); len(proof.Duplicated) > 0 {
		t.Errorf("%v, want no duplicate", proof)
	}
}

func TestOnUnroutableDeadLetter(t *testing.T) {
	t.Parallel()
	w := ready(t, "on_unroutable: dead_letter", "", "")
	w.bind("q", orders)
	p := w.Run()
	w.insert("order", "k", 1)
	w.insert("invoice", "k", 2)
	w.insert("order", "k", 3)
	w.CaughtUp()
	w.unbind("q", orders) // the sink has learnt that this topic has a queue
	w.insert("order", "k", 4)
	w.CaughtUp()
	w.Do(0, "dlq list", "no queue takes the events", orders, "outbox.event.invoice")
	if got, letters := numbers(w.read("q")), w.Query("SELECT count(*) FROM walferry_state.dead_letters"); got != "1 3" || letters != "2" {
		t.Errorf("got %s and %s dead letters, want 1 3 and 2", got, letters)
	}
	w.bind("q", orders)
	w.Do(1, "dlq retry", "1 dead letter still cannot be published")
	if got := numbers(w.read("q")); got != "1 3 4" {
		t.Errorf("got %s after a retry with one binding, want 1 3 4", got)
	}
	w.bind("q", "#")
	w.Do(0, "dlq retry")
	if got := numbers(w.read("q")); got != "1 3 4 2" {
		t.Errorf("got %s after a retry with all bindings, want 1 3 4 2", got)
	}
	p.Stop()
}

func TestAlternateExchange(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exchange("walferry", amqp.ExchangeDirect, amqp.Table{"alternate-exchange": "rest"})
	w.exchange("rest", amqp.ExchangeFanout, nil)
	w.queue("q", nil)
	w.configure("", "", "")
	w.Do(0, "init")
	w.Do(0, "doctor", "has the alternate exchange rest")
	w.insert("order", "k", 1)
	w.Run().AwaitState("blocked", missingBinding)
	w.do(func(c *amqp.Channel) error { return c.QueueBind("q", "", "rest", false, nil) })
	w.await("q", 1)
}

func TestAFullQueueKeepsTheOrderAndFloodsNoOther(t *testing.T) {
	t.Parallel()
	const keys, each, room = 100, 3, 50
	w := ready(t, "", "", "on_poison: dead_letter")
	w.queue("small", amqp.Table{"x-max-length": room, "x-overflow": "reject-publish"})
	w.bind("small", orders)
	w.bind("q", orders)
	w.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', n % $1, 't', to_jsonb(n) FROM generate_series(0, $2 - 1) n", keys, keys*each)
	p := w.Run()
	p.AwaitState("blocked", "it is full or unavailable")
	first := w.length("q")
	site.Await(t, "three more attempts", func() error {
		if got := w.length("q"); got < first+3 {
			return fmt.Errorf("q has %d messages", got)
		}
		return nil
	})
	// All that was on its way at the first nack has come by now. Each attempt adds one.
	if got := w.length("q"); got > room+keys+10 {
		t.Errorf("the other queue has %d messages, want at most %d", got, room+keys+10)
	}
	last := map[int]int{}
	for _, d := range w.await("small", keys*each) {
		var n int
		_, err := fmt.Sscan(string(d.Body), &n)
		check(t, err)
		if n/keys != last[n%keys] {
			t.Fatalf("event %d comes after %d others of its key", n, last[n%keys])
		}
		last[n%keys]++
	}
	p.AwaitState("streaming")
	t.Logf("the other queue has %d messages of %d events", w.length("q"), keys*each)
}

func TestAMissingExchangeHaltsAndCostsNoDeadLetter(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "on_poison: dead_letter")
	w.bind("q", "#")
	p := w.Run()
	w.insert("order", "k", 1)
	w.CaughtUp()
	w.do(func(c *amqp.Channel) error { return c.ExchangeDelete("walferry", false, false) })
	w.insert("order", "k", 2)
	p.AwaitState("failed", `exchange "walferry" does not exist`, "walferry init")
	p.Kill()
	w.Do(1, "doctor", "walferry does not exist")
	w.Do(0, "init", "created the exchange")
	w.bind("q", "#")
	w.Run()
	if got := numbers(w.await("q", 2)); got != "1 2" {
		t.Errorf("got %s, want 1 2", got)
	}
}

func TestAConfirmThatNeverComes(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.bind("q", "#")
	proxy := newProxy(t, w.server.Addr())
	w.configure(fmt.Sprintf("url: %q, confirm_timeout: 1s", w.at(proxy.addr)), "", "")
	proxy.swallow.Store(true)
	p := w.Run()
	w.insert("order", "k", 1)
	w.insert("order", "k", 2)
	p.AwaitOutput("has not answered for 1s")
	proxy.swallow.Store(false)
	w.CaughtUp()
	all := w.read("q")
	if got := numbers(all); !strings.HasPrefix(got, "1 1 ") || !strings.HasSuffix(got, "2") || all[0].MessageId != all[1].MessageId {
		t.Errorf("got %s, want 1 again with the same ID, and only then 2", got)
	}
}
