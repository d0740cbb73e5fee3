//go:build rabbitmq

package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
)

// The group billing lists its topics in one queue, and sets the events of shop.* aside in another.
const (
	topicList     = "billing.topics"
	leftoverQueue = "billing.topics.shop.*"
)

// recordedQueue is a queue as a release has left it.
type recordedQueue struct {
	Arguments map[string]any
	Messages  []message
}

// arguments returns those of a queue, which AMQP does not reveal.
func (r rabbitGroup) arguments(queue string) map[string]any {
	const script = `{ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(<<%q>>, queue, <<%q>>)),
		Arguments = maps:from_list([{Name, Value} || {Name, _, Value} <- amqqueue:get_arguments(Q)]),
		ok = file:write_file(%q, rabbit_json:encode(Arguments))`
	vhost := must(amqp.ParseURI(r.url))(r.t).Vhost
	path := filepath.Join(r.t.TempDir(), "arguments.json")
	check(r.t, must(rabbit())(r.t).Eval(r.t.Context(), fmt.Sprintf(script, vhost, queue, path)))

	return parseJSON[map[string]any](r.t, string(must(os.ReadFile(path))(r.t)))
}

// restoreQueue declares a queue with its recorded arguments, and fills it.
func (r rabbitGroup) restoreQueue(name string, queue recordedQueue) {
	arguments := amqp.Table{}
	for key, value := range queue.Arguments {
		if number, ok := value.(float64); ok {
			value = int64(number)
		}
		arguments[key] = value
	}
	isVersion3 := strings.HasPrefix(fmt.Sprint(r.conn.Properties["version"]), "3.")
	if isVersion3 { // consumers set this argument only from RabbitMQ 4 on
		delete(arguments, "x-delivery-limit")
	}

	channel := must(r.conn.Channel())(r.t)
	defer channel.Close()
	must(channel.QueueDeclare(name, true, false, false, false, arguments))(r.t)
	r.publish("", queue.Messages)
}

// recordTopicQueues lets a release bind shop.*, and then run without that topic until it has set
// the events a1 and b1 aside.
func recordTopicQueues(t *testing.T, old *version) map[string]recordedQueue {
	g := newRabbitGroup(t)
	broker := g.broker.(rabbitGroup)
	g.join(old, "topic=shop.*")
	g.insert("a1", "b1")
	g.catchUp(old).exits(0)

	channel := must(broker.conn.Channel())(t)
	defer channel.Close()
	consumer := g.subscribe(old, "topic=audit.events")
	consumer.await("two events in "+leftoverQueue, func() bool {
		return must(channel.QueueDeclarePassive(leftoverQueue, true, false, false, false, nil))(t).Messages == 2
	})
	consumer.stop().exits(0)

	queues := map[string]recordedQueue{}
	for _, name := range []string{topicList, leftoverQueue} {
		queues[name] = recordedQueue{Arguments: broker.arguments(name), Messages: broker.peek(name)}
	}
	return queues
}

// An instance with the recorded topic reads that topic's queue, but only if it declares both queues
// with the recorded arguments. One with another matching topic finds the queue through the list.
func TestRecordedQueueOfATopicReturnsItsEvents(t *testing.T) {
	eachOf(t, since(eleventh), func(t *testing.T, old *version) {
		queues := recordingOf(t, old, "topic-queues", func() map[string]recordedQueue {
			return recordTopicQueues(t, old)
		})

		for name, topic := range map[string]string{"same topic": "shop.*", "matching topic": "shop.events"} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				g := newRabbitGroup(t)
				g.ok(today, "init")
				for name, queue := range queues {
					g.broker.(rabbitGroup).restoreQueue(name, queue)
				}

				g.handles(g.subscribe(today, "topic="+topic), "a1", "b1")
			})
		}
	})
}
