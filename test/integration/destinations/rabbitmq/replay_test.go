//go:build rabbitmq

package rabbitmq

import (
	"fmt"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// delivered returns a world in which the queue q has had the events 1 and 2, through an exchange that takes every routing key.
func delivered(t *testing.T, option, exchange, kind string) world {
	t.Helper()
	w := newWorld(t)
	w.exchange(exchange, kind, nil)
	w.queue("q", nil)
	w.queue("asked", nil)
	w.bindTo(exchange, "q", "#")
	w.configure(option, "", "")
	w.Do(0, "init")
	p := w.Run()
	w.insert("order", "k", 1)
	w.insert("order", "k", 2)
	w.CaughtUp()
	p.Stop()
	return w
}

func TestAReplayReachesNoLiveQueue(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{amqp.ExchangeFanout, amqp.ExchangeTopic, amqp.ExchangeHeaders} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			w := delivered(t, "on_unroutable: dead_letter", "walferry", kind)
			w.bindTo("amq.fanout", "q", "")
			w.eval(`ok = rabbit_policy:set(V, <<"all">>, <<".*">>, [{<<"alternate-exchange">>, <<"amq.fanout">>}], 0, <<"exchanges">>, <<"test">>)`)
			replay := w.Start("replay", "--from-table")
			replay.AwaitOutput("bind a durable queue to exchange")
			w.bindTo("replay.walferry", "asked", "replay."+orders)
			replay.Exit(0, "created topic exchange replay.walferry")
			w.await("asked", 2)
			w.await("q", 2)
			w.Do(0, "replay --from-table --in-place")
			w.await("q", 4)
		})
	}
}

func TestAReplayHasItsOwnExchangeForEachLiveOne(t *testing.T) {
	t.Parallel()
	w := delivered(t, "exchange: '{aggregatetype}'", "order", amqp.ExchangeFanout)
	w.Do(1, "replay --from-table", `exchange "replay.order" does not exist`, "a replay has exchanges of its own")
	w.exchange("replay.order", amqp.ExchangeFanout, nil)
	w.bindTo("replay.order", "asked", "")
	w.Do(0, "replay --from-table")
	w.await("asked", 2)

	w.configure(fmt.Sprintf("url: %q, exchange: order", w.user("^order$", "^order$")), "", "")
	w.Do(1, "replay --from-table --topic-prefix again.", "again.order", "permission")
	w.await("q", 2)
}
