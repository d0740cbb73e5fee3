//go:build rabbitmq

package rabbitmq

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/testkit/site"
)

// insertRange writes the events from to to in one transaction. aggregate and key are SQL, in which n is the number of the event.
func (w world) insertRange(aggregate, key string, from, to int) {
	w.T.Helper()
	w.Exec(fmt.Sprintf("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT %s, %s, 't', to_jsonb(n) FROM generate_series(%d, %d) n",
		aggregate, key, from, to))
}

// inOrder returns the number of different events. It fails if one arrives for the first time after a later one of its key.
func inOrder(t *testing.T, all []amqp.Delivery) (events int) {
	t.Helper()
	seen, last := map[int]bool{}, map[any]int{}
	for _, d := range all {
		n, err := strconv.Atoi(string(d.Body))
		check(t, err)
		key := d.Headers["walferry-key"]
		if !seen[n] && n < last[key] {
			t.Fatalf("event %d comes after event %d of its key", n, last[key])
		}
		seen[n], last[key] = true, max(n, last[key])
	}
	return len(seen)
}

// While confirms are held back, the events with further addresses must arrive all the same.
func TestANewAddressWaitsForNoConfirm(t *testing.T) {
	t.Parallel()
	const first, all = 260, 280
	for name, option := range map[string]string{"keys": "", "dead_letter": "on_unroutable: dead_letter", "exchanges": "exchange: '{topic}'"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := ready(t, "", "", "")
			w.bind("q", "#")
			w.do(func(c *amqp.Channel) (err error) {
				for n := 1; n <= all && name == "exchanges"; n++ {
					exchange := fmt.Sprint("o.", n)
					err = errors.Join(err, c.ExchangeDeclare(exchange, amqp.ExchangeFanout, true, false, false, false, nil), c.QueueBind("q", "", exchange, false, nil))
				}
				return err
			})
			proxy := newProxy(t, w.server.Addr())
			w.configure(fmt.Sprintf("url: %q, confirm_timeout: 10m, %s", w.at(proxy.addr), option), "", "topic: 'o.{aggregateid}'")
			w.Run()
			w.insertRange("'order'", "n", 1, first)
			w.CaughtUp()
			proxy.swallow.Store(true)
			w.insertRange("'order'", "n", first+1, all)
			w.await("q", all)
		})
	}
}

func TestUnroutableEventsAmongManyKeysCauseNoDuplicates(t *testing.T) {
	t.Parallel()
	w := ready(t, "on_unroutable: dead_letter", "", "topic: '{aggregatetype}.{aggregateid}', park_keys: true")
	w.bind("q", "order.*")
	w.insertRange("CASE n % 50 WHEN 0 THEN 'other' ELSE 'order' END", "n % 500", 1, 1000)
	w.Run()
	w.CaughtUp()
	w.await("q", 980)
	w.bind("q", "other.*")
	w.insert("other", "0", 1001)
	w.CaughtUp()
	if got := w.Query("SELECT count(*) FROM walferry_state.dead_letters WHERE kind = 'unroutable'") + " of " + w.letters(); got != "10 of 21" {
		t.Errorf("%s dead letters are unroutable, want 10 of 21", got)
	}
	w.Do(0, "dlq retry")
	inOrder(t, w.await("q", 1001))
}

// After so many routing keys, the retry no longer waits for each.
func TestARetryLeavesALateUnroutableLetterOpen(t *testing.T) {
	t.Parallel()
	const events = 300
	w := ready(t, "on_unroutable: dead_letter", "", "topic: '{aggregatetype}.{aggregateid}'")
	w.insertRange("CASE n WHEN 290 THEN 'other' ELSE 'order' END", "n", 1, events)
	w.Run()
	w.CaughtUp()
	w.bind("q", "order.*")
	w.Do(1, "dlq retry", "1 dead letter still cannot be published", "other.290")
	if got := inOrder(t, w.read("q")); got != events-1 {
		t.Errorf("got %d events, want %d", got, events-1)
	}
}

func TestAFullQueueWithManyRoutingKeysFloodsNoOther(t *testing.T) {
	t.Parallel()
	const events = 300
	w := ready(t, "", "", "topic: 'o.{aggregateid}'")
	w.queue("full", amqp.Table{"x-max-length": 0, "x-overflow": "reject-publish"})
	w.bind("full", "#")
	w.bind("q", "#")
	w.insertRange("'order'", "n", 1, events)
	w.Run()
	site.Await(t, "five attempts of the first event", func() error {
		if got := strings.Count(" "+strings.ReplaceAll(numbers(w.read("q")), " ", "  ")+" ", " 1 "); got < 5 {
			return fmt.Errorf("got %d", got)
		}
		return nil
	})
	if got := len(w.got["q"]); got > 2*events {
		t.Errorf("the other queue has %d messages of %d events", got, events)
	}
	w.unbind("full", "#")
	w.CaughtUp()
}

func TestAnExchangeThatARowHasChosenIsPoison(t *testing.T) {
	t.Parallel()
	const good = "Shop.Contracts:OrderPlaced"
	w := ready(t, "", "", "")
	w.Exec("ALTER TABLE outbox ADD destination text")
	w.exchange(good, amqp.ExchangeFanout, nil)
	w.exchange("secret", amqp.ExchangeFanout, nil)
	w.do(func(c *amqp.Channel) error {
		return c.ExchangeDeclare("inner", amqp.ExchangeFanout, true, false, true, false, nil)
	})
	w.bindTo(good, "q", "")
	w.configure(fmt.Sprintf("url: %q, exchange: '{destination}'", w.user("^$", "^(?!secret)")), "", "topic: '{aggregateid}', on_poison: dead_letter")
	for i, bad := range []any{"missing", "secret", "inner", strings.Repeat("m", 255), strings.Repeat("l", 256), "", "a\nb", nil} {
		w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload, destination) VALUES ('o', 'q', 't', '-1', $1), ('o', 'q', 't', $2, $3)`,
			bad, fmt.Sprint(i), good)
	}
	w.Run()
	w.CaughtUp()
	w.Do(0, "dlq list", "does not exist", "access to exchange 'secret'", "internal exchange", "256 bytes", "it is empty", "is not allowed", "is NULL")
	w.exchange("missing", amqp.ExchangeFanout, nil)
	w.bindTo("missing", "q", "")
	w.Do(1, "dlq retry", "7 dead letters still cannot be published")
	if got, want := numbers(w.read("q")), "0 1 2 3 4 5 6 7 -1"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The server closes the channel while many messages are on their way, and goes on with those after the forbidden one.
func TestAForbiddenRoutingKeyAmongManyIsPoison(t *testing.T) {
	t.Parallel()
	const events, forbidden = 1500, 3
	w := ready(t, "", "", "topic: '{aggregatetype}.{id}', on_poison: dead_letter")
	w.bind("q", "#")
	w.eval(`ok = rabbit_auth_backend_internal:set_topic_permissions(<<"walferry">>, V, <<"walferry">>, <<"^order">>, <<".*">>, <<"test">>)`)
	w.insertRange("CASE WHEN n IN (1200, 1201, 1400) THEN 'secret' ELSE 'order' END", "n % 100", 1, events)
	w.Run()
	w.CaughtUp()
	all := w.read("q")
	if got := inOrder(t, all); got != events-forbidden || len(all) > events+100*forbidden || w.letters() != fmt.Sprint(forbidden) {
		t.Errorf("got %d events in %d messages and %s dead letters, want %d and %d", got, len(all), w.letters(), events-forbidden, forbidden)
	}
}

// An x-delayed-message exchange returns each message that it keeps. To a publisher, that looks like a missing binding.
func TestAReturnedEventWithADelayIsNotRepeated(t *testing.T) {
	t.Parallel()
	w := ready(t, "", "", "")
	w.Exec(`ALTER TABLE outbox ADD extra jsonb DEFAULT '{"x-delay": 1000}'`)
	w.configure("", "", "columns: {headers: extra}")
	w.bind("q", orders)
	w.insert("delayed", "k", 1)
	w.insert("order", "k", 2)
	p := w.Run()
	p.AwaitOutput("continues without a restart after a decision")
	_, command, _ := strings.Cut(w.Do(0, "dlq show", "x-delayed-message"), "--database shop ")
	w.Do(0, "dlq add "+strings.Fields(command)[0])
	w.CaughtUp()
	p.Stop()
	w.configure("", "", "columns: {headers: extra}, on_poison: dead_letter")
	w.insert("delayed", "k", 3)
	w.insert("order", "k", 4)
	w.Run()
	w.CaughtUp()
	if got := numbers(w.read("q")); got != "2 4" || w.letters() != "2" {
		t.Errorf("got %s and %s dead letters, want 2 4 and 2", got, w.letters())
	}
}

// This is why a key has only one message on its way. If a server passes no message here, transactions could make a busy key fast.
func TestATransactionDoesNotKeepTheOrder(t *testing.T) {
	t.Parallel()
	v := newVHost(t)
	v.queue("q", amqp.Table{"x-max-length-bytes": 5, "x-overflow": "reject-publish"})
	v.do(func(c *amqp.Channel) error {
		check(t, c.Tx())
		for _, body := range []string{"1", "2 is too long", "3"} {
			check(t, c.PublishWithContext(t.Context(), "", "q", true, false, amqp.Publishing{Body: []byte(body)}))
		}
		t.Log("the commit returns", c.TxCommit())
		return nil
	})
	if got := numbers(v.await("q", 2)); got != "1 3" {
		t.Errorf("got %s, want 1 3", got)
	}
}
