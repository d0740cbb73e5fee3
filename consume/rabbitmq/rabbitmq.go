// Package rabbitmq runs the handlers of [subscribe] on RabbitMQ.
//
// A group has one quorum queue, whose name is Config.Group. Each of Config.Topics is a binding key, and may have the wildcards * and #.
// The queue counts as one partition: RabbitMQ delivers to one instance of the group, and the others stand by. A message is retried in
// memory and never requeued, so its key stays in order.
//
// A queue has no offsets. In logs, hooks and dead letters, the offset is the number of a delivery since the instance got the queue.
// The log also has the ID of the message. Status is empty until the first delivery.
//
// Create a consumer with [New], and call its Run method. This module uses internal packages of the module consume, so upgrade both
// together.
//
// # Queues and bindings
//
// Start each new group once before its events are written, because only then does its queue exist. A standby instance takes over as soon as
// the connection of the active instance ends. The queue GROUP.state holds one message, which counts crashes. Dead letters are written on a
// second connection, so that acknowledgements still pass during a memory alarm.
//
// The consumer restores missing bindings every five seconds, but misses the events that only other queues received meanwhile. So if the
// exchange was deleted, stop walferry, run `walferry init`, and start walferry when all groups are ready.
//
// Run returns an error if the queue was deleted, if it has other arguments (see [Options.QueueArguments]), or if the user lacks a
// permission. If the login is refused, the consumer is not ready, and retries.
//
// # Adding and removing topics
//
// Each instance binds its topics at its start, and records them in the queue GROUP.topics. A handler never gets an event of a recorded
// topic that its instance lacks. If another running instance has the topic, the active one hands the queue over, and keys stay in order.
// Events of other bindings, such as those that you have made by hand, reach the handler of any instance.
//
// If no running instance has the topic, its events and their keys wait for ten seconds. The events then move to the queue
// GROUP.topics.TOPIC, which keeps up to 1 GiB for seven days. They return when an instance starts whose Config.Topics match them,
// and may then follow newer events of their keys. The binding of a removed topic stays until you delete it.
//
// If a limit or a permission forbids one of these queues, the consumer logs a warning, and treats the binding as made by hand.
//
// # Limits
//
// RabbitMQ does not report messages that a TTL, a length limit or a purge has removed. The queue of a new group has no TTL, no length limit, no
// delivery limit, and a consumer timeout of 30 days. Do not restrict these by a policy, and let none of the group's queues expire. A policy
// may set the overflow behaviour and a dead-letter exchange, also if its pattern matches the group's other queues.
//
// The group stops while Config.MaxRecords records wait for a retry. A lower MaxRecords takes effect only after all instances have stopped
// with an empty queue, because RabbitMQ would otherwise change the order. For the same reason, do not change MaxRecords in a deploy that
// removes a topic.
//
// # Permissions
//
// The user of the group billing needs these permissions in the virtual host shop:
//
//	rabbitmqctl set_permissions -p shop billing '^billing' '^(billing|amq\.default$)' '^(billing|walferry$)'
//
// # Replaying dead letters
//
// `walferry dlq replay` moves dead letters to the queue of the group, and fails if that queue is missing. The command needs the read
// permission on the dead-letter queue, and the write permission on amq.default.
//
//   - `walferry dlq list` shows the time of the event. It no longer shows dead letters that were replayed.
//   - One command at a time reads the queue, and holds up to 65,535 dead letters in memory. In a longer queue, a dead letter that has
//     failed again may follow newer ones of its key.
//   - Each read counts towards the delivery limit of a quorum queue, so dead letters that were read twice are replaced with copies. A dead
//     letter that arrives meanwhile can overtake older ones. If you set a delivery limit, it must be at least 2. Commands that are killed
//     also count towards it.
package rabbitmq

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

const (
	requestTimeout = 5 * time.Second
	retryInterval  = 500 * time.Millisecond
	bindInterval   = 5 * time.Second
	longestName    = 255 // of a queue, and of a binding key
)

var (
	errConnecting = errors.New("the consumer is connecting to RabbitMQ")
	errHandedOver = errors.New("the consumer has handed the queue over")
)

// Options say where the events are. URL is required.
type Options struct {
	// URL is amqp://USER:PASSWORD@HOST:5672/VHOST, or amqps:// for TLS. For a cluster, list the nodes as HOST1:5672,HOST2:5672.
	URL string

	// Exchange is the value of sink.rabbitmq.exchange, with {topic} if it has that. If it has other placeholders, name the exchange of the
	// group's events. The consumer waits until it exists. The default exchange is "amq.default" here. Default: walferry.
	Exchange string

	// Client has further options of the connections, such as TLSClientConfig. Recovery must be nil: the consumer connects again by itself.
	Client amqp.Config

	// QueueArguments are added to those of the group's queue. If the queue exists, they must match it.
	QueueArguments amqp.Table
}

// New returns a consumer. It declares the queue Config.Group, its bindings, and further queues whose names begin with that one. A new group
// gets only the events that are published afterwards. Config.DeadLetters is the name of a queue, which is declared if it is missing.
//
// Config.MaxRecords is the prefetch count, by default 2,000. RabbitMQ cannot limit bytes, so Config.MaxBytes must be 0. A record is
// acknowledged as soon as it is finished.
func New(cfg subscribe.Config, handle subscribe.Handler, opts Options) (subscribe.Consumer, error) {
	return newConsumer(engine.Config{Config: cfg}, engine.Handlers{One: handle}, opts)
}

// NewBatch is [New] for a handler of batches.
func NewBatch(cfg subscribe.Config, handle subscribe.BatchHandler, opts Options) (subscribe.Consumer, error) {
	return newConsumer(engine.Config{Config: cfg, Batches: true}, engine.Handlers{Batch: handle}, opts)
}

type consumer struct {
	cfg        engine.Config
	handlers   engine.Handlers
	opts       Options
	cluster    *cluster
	maxRecords int
	id         string // of this instance
	engine     *engine.Engine[*record]
	publisher  *publisher
	assigned   atomic.Pointer[assignment]
	recorded   atomic.Bool   // the group's list has the topics of this instance
	reviews    atomic.Int64  // each reads that list
	tracked    []string      // the topics that have a queue; see [consumer.declareTopicQueues]
	warned     sync.Once     // that one has none
	look       chan struct{} // readiness may have changed

	mu      sync.Mutex
	trouble error // why no records can arrive
}

func newConsumer(cfg engine.Config, handlers engine.Handlers, opts Options) (subscribe.Consumer, error) {
	maxRecords, maxBytes := cmp.Or(cfg.MaxRecords, 2000), cfg.MaxBytes
	if err := cfg.Complete(handlers.One != nil || handlers.Batch != nil); err != nil {
		return nil, err
	}
	nodes, err := newCluster(opts)
	switch {
	case err != nil:
		return nil, err
	case opts.Client.Recovery != nil:
		return nil, errors.New("consume: Options.Client.Recovery must be nil, because the consumer connects again by itself")
	case maxBytes != 0:
		return nil, errors.New("consume: RabbitMQ cannot limit the bytes that it delivers; set Config.MaxRecords instead of Config.MaxBytes")
	case maxRecords > math.MaxUint16:
		return nil, fmt.Errorf("consume: Config.MaxRecords is RabbitMQ's prefetch count, which can be at most %d", math.MaxUint16)
	case isQueueOf(cfg.Group, cfg.DeadLetters):
		return nil, fmt.Errorf("consume: Config.DeadLetters needs a queue of its own, but the group uses %q", cfg.DeadLetters)
	}
	for _, name := range append([]string{stateQueue(cfg.Group), cfg.DeadLetters, opts.Exchange}, cfg.Topics...) {
		if len(name) > longestName {
			return nil, fmt.Errorf("consume: the name %q has more than %d bytes", name, longestName)
		}
	}
	for _, topic := range cfg.Topics {
		if topic == "" || slices.Contains(strings.Split(topic, "."), ">") {
			return nil, fmt.Errorf("consume: %q in Config.Topics is not a binding key; RabbitMQ's wildcards are * and #", topic)
		}
	}
	if err := checkExchange(opts.Exchange, cfg.Group, cfg.Topics); err != nil {
		return nil, err
	}
	// The prefetch count is the only limit. The engine reports a partition as full when half of its own limit waits.
	cfg.MaxRecords, cfg.MaxBytes = 2*maxRecords, math.MaxInt
	handlers.Broker, opts.Exchange = "rabbitmq", cmp.Or(opts.Exchange, "walferry")
	return &consumer{
		cfg: cfg, handlers: handlers, opts: opts, cluster: nodes, maxRecords: maxRecords, id: rand.Text(),
		engine: engine.New[*record](cfg), look: make(chan struct{}, 1), trouble: errConnecting,
	}, nil
}

// fatalError ends Run. After any other error the consumer connects again.
type fatalError struct{ error }

func (e fatalError) Unwrap() error { return e.error }

func (c *consumer) Run(ctx context.Context) error {
	work, end := context.WithCancel(context.WithoutCancel(ctx)) // handlers keep the values of ctx, and may finish after its end
	defer c.engine.Log.Flush(work, 0)
	c.publisher = &publisher{cluster: c.cluster, requests: make(chan publication)}
	watching, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer end()
	defer stop()
	running.Go(func() { c.publisher.run(work) })
	running.Go(func() { c.engine.Watch(watching, "RabbitMQ", c.look, c.check) })
	for ctx.Err() == nil {
		err := c.consume(ctx, work)
		if _, fatal := errors.AsType[fatalError](err); fatal {
			return fmt.Errorf("consume: queue %s: %w", c.cfg.Group, err)
		}
		c.report(cmp.Or(err, errConnecting))
		engine.Wait(ctx, retryInterval)
	}
	return nil
}

// report sets why no records can arrive, or nil.
func (c *consumer) report(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.trouble = err
	engine.Signal(c.look)
}

func (c *consumer) check(context.Context) error {
	var blockage error
	if a := c.assigned.Load(); a != nil {
		blockage = a.blockage()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(blockage, c.trouble)
}

func (c *consumer) Ready() error { return c.engine.Ready() }

func (c *consumer) Status() []subscribe.Status {
	if a := c.assigned.Load(); a != nil {
		return []subscribe.Status{a.status()}
	}
	return nil
}
