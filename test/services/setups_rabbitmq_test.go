//go:build rabbitmq

package services

import (
	"fmt"
	"path"
	"regexp"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/rabbitmq"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// The policies of "Prevent lost messages", in Erlang. Only one policy applies to a queue.
const (
	deadLetterExchange = `{<<"dead-letter-exchange">>, <<"rejected">>}`
	rejectPublish      = `{<<"overflow">>, <<"reject-publish">>}`
)

var rabbitSetups = map[string]func(*trial){
	"policy with a dead-letter exchange": withPolicy(deadLetterExchange),
	"policy with reject-publish":         withPolicy(rejectPublish + `, {<<"max-length">>, 100000}, {<<"delivery-limit">>, -1}, ` + deadLetterExchange),
	"the same by arguments": func(r *trial) {
		q := r.onRabbitMQ()
		q.collectRejected()
		arguments := amqp.Table{"x-overflow": "reject-publish", "x-max-length": 100000, "x-dead-letter-exchange": "rejected"}
		r.connect(q.url, "", rabbitmq.Options{URL: q.url, QueueArguments: arguments})
		r.init()
		r.delivers()
	},
	"several hosts": func(r *trial) {
		q := r.onRabbitMQ()
		url := strings.Replace(q.url, q.server.Addr(), q.server.Addr()+", "+q.server.Addr(), 1)
		hosts := []string{servers.HeldAddr(r.t), servers.DroppingAddr(r.t), servers.SilentAddr(r.t), q.server.Addr()}
		firstIsDown := strings.Replace(q.url, q.server.Addr(), strings.Join(hosts, ","), 1)
		r.connect(url, "", rabbitmq.Options{URL: firstIsDown})
		r.init()
		r.delivers()
	},
	"alternate exchange": func(r *trial) {
		q := r.onRabbitMQ()
		q.collectRejected()
		must(r.t, q.channel.ExchangeDeclare("walferry", "topic", true, false, false, false, amqp.Table{"alternate-exchange": "rejected"}))
		r.init()
		r.delivers()
		equal(r.t, "events without a queue", q.length("rejected"), 0)
	},
	"exchange of each topic": func(r *trial) {
		q := r.onRabbitMQ()
		must(r.t, q.channel.ExchangeDeclare("ex.outbox.event.order", "fanout", true, false, false, false, nil))
		r.connect(q.url, "exchange: 'ex.{topic}'", rabbitmq.Options{URL: q.url, Exchange: "ex.{topic}"})
		r.init()
		r.refuses("outbox.event.#", "without wildcards")
		r.delivers()
	},
	"exchange from a column": func(r *trial) {
		q := r.onRabbitMQ()
		must(r.t, q.channel.ExchangeDeclare("order", "topic", true, false, false, false, nil))
		r.connect(q.url, "exchange: '{aggregatetype}'", rabbitmq.Options{URL: q.url, Exchange: "{aggregatetype}"})
		r.init()
		r.refuses("outbox.event.order", "name the exchange of this group's events")
		r.connect(q.url, "exchange: '{aggregatetype}'", rabbitmq.Options{URL: q.url, Exchange: "order"})
		r.delivers()
	},
	"default exchange": func(r *trial) {
		q := r.onRabbitMQ()
		r.connect(q.url, "exchange: ''", rabbitmq.Options{URL: q.url, Exchange: "amq.default"})
		r.topic = "billing"
		r.init()
		r.refuses("billing", "Config.Topics must have only Config.Group")
		r.site.Do(0, "doctor", `may publish 1020KiB to exchange ""`)
		r.groups[0].Topics = []string{"billing"}
		r.delivers()
	},
	"permissions": func(r *trial) {
		q := r.onRabbitMQ()
		ofBridge := q.addUser("walferry", manual(r.t, "docs/guides/rabbitmq.md", "## Permissions"))
		ofConsumer := q.addUser("billing", manual(r.t, "consume/rabbitmq/rabbitmq.go", "# Permissions"))
		r.connect(ofBridge, "", rabbitmq.Options{URL: ofConsumer})
		r.init()
		r.refuses("outbox.event.order", "ACCESS_REFUSED")
		// `dlq list` and `dlq replay` need more.
		q.permit(path.Base(q.url)+"-walferry", `^(replay\.)?walferry$`, `^((replay\.)?walferry|amq\.default)$`, `^(replay\.walferry|billing\.dead-letters)$`)
		r.delivers()
	},
	"parallel consumers": withAConsistentHash,
}

// onRabbitMQ creates a virtual host on the shared server.
func (r *trial) onRabbitMQ() *rabbitQueue {
	r.t.Helper()
	q := newRabbitHost(r.t)
	r.groups = []subscribe.Config{{Group: "billing", Topics: []string{"outbox.event.order"}, DeadLetters: "billing.dead-letters"}}
	r.connect(q.url, "", rabbitmq.Options{URL: q.url})
	return q
}

// connect sets walferry's URL and further keys of sink.rabbitmq, and the options of the consumers.
func (r *trial) connect(url, keys string, opts rabbitmq.Options) {
	r.sink = fmt.Sprintf("sink: {rabbitmq: {url: '%s', %s}}\nstate: {store: postgres}", url, keys)
	r.join = func(cfg subscribe.Config, handle subscribe.Handler) (subscribe.Consumer, error) {
		return rabbitmq.New(cfg, handle, opts)
	}
}

// setPolicy applies a definition to the queues of the group billing.
func (q *rabbitQueue) setPolicy(definition string) {
	must(q.t, q.server.Eval(q.t.Context(), fmt.Sprintf(`ok = rabbit_policy:set(<<%q>>, <<"billing">>, <<"^billing">>, [%s], 0, <<"queues">>, <<"test">>)`,
		path.Base(q.url), definition)))
}

// collectRejected declares the exchange rejected, and a queue of that name that gets all its messages.
func (q *rabbitQueue) collectRejected() {
	must(q.t, q.channel.ExchangeDeclare("rejected", "fanout", true, false, false, false, nil))
	_, err := q.channel.QueueDeclare("rejected", true, false, false, false, nil)
	must(q.t, err)
	must(q.t, q.channel.QueueBind("rejected", "", "rejected", false, nil))
}

func (q *rabbitQueue) length(name string) int {
	queue, err := q.channel.QueueDeclarePassive(name, true, false, false, false, nil)
	must(q.t, err)
	return queue.Messages
}

// addUser adds a user with the permissions of the first rabbitmqctl command in a text, and returns the URL for that user.
func (q *rabbitQueue) addUser(role, text string) string {
	user := path.Base(q.url) + "-" + role
	must(q.t, q.server.Eval(q.t.Context(), fmt.Sprintf(`ok = rabbit_auth_backend_internal:add_user(<<%q>>, <<%q>>, <<"test">>)`, user, servers.RabbitPassword)))
	patterns := regexp.MustCompile(`set_permissions .* '(.*)' '(.*)' '(.*)'`).FindStringSubmatch(text)
	q.permit(user, patterns[1], patterns[2], patterns[3])
	return strings.Replace(q.url, "walferry:", user+":", 1)
}

func (q *rabbitQueue) permit(user, configure, write, read string) {
	must(q.t, q.server.Eval(q.t.Context(), fmt.Sprintf(`ok = rabbit_auth_backend_internal:set_permissions(<<%q>>, <<%q>>, <<%q>>, <<%q>>, <<%q>>, <<"test">>)`,
		user, path.Base(q.url), configure, write, read)))
}

func withPolicy(definition string) func(*trial) {
	return func(r *trial) {
		q := r.onRabbitMQ()
		q.collectRejected()
		q.setPolicy(definition)
		r.init()
		r.delivers()
		r.stopGroups()
		q.awaitOnlyState("billing.state", `{"prefetch":2000}`)
		equal(r.t, "messages in the dead-letter exchange", q.length("rejected"), 0)
	}
}

// awaitOnlyState waits for the message of a state queue, which must have no other.
func (q *rabbitQueue) awaitOnlyState(queue, want string) {
	q.t.Helper()
	eventually(q.t, "a state", func() bool { return q.length(queue) > 0 })
	d, _, err := q.channel.Get(queue, true)
	must(q.t, err)
	equal(q.t, "the state, and the number of further ones", fmt.Sprintf("%s %d", d.Body, d.MessageCount), want+" 0")
}

// withAConsistentHash declares what "Parallel consumers" lists, and runs a group on each queue.
func withAConsistentHash(r *trial) {
	q := r.onRabbitMQ()
	q.setPolicy(`{<<"consumer-timeout">>, 1800000}`) // RabbitMQ's default, which the shared server has shortened
	r.connect(q.url, "", rabbitmq.Options{URL: q.url, Exchange: "billing"})
	r.init()
	must(r.t, q.channel.ExchangeDeclare("billing", "x-consistent-hash", true, false, false, false, amqp.Table{"hash-header": "walferry-key"}))
	r.groups = nil
	for _, queue := range []string{"billing.1", "billing.2", "billing.3"} {
		arguments := amqp.Table{"x-queue-type": "quorum", "x-single-active-consumer": true, "x-delivery-limit": -1}
		_, err := q.channel.QueueDeclare(queue, true, false, false, false, arguments)
		must(r.t, err)
		must(r.t, q.channel.QueueBind(queue, "1", "billing", false, nil))
		r.groups = append(r.groups, subscribe.Config{Group: queue, Topics: []string{"1"}, DeadLetters: "billing.dead-letters"})
	}
	must(r.t, q.channel.ExchangeBind("billing", "outbox.event.#", "walferry", false, nil))
	r.delivers()
	r.stopGroups()
	for _, cfg := range r.groups { // a group has a state only if it has had events
		q.awaitOnlyState(cfg.Group+".state", `{"prefetch":2000}`)
	}
}
