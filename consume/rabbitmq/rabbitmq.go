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
// An event that ends the process may use up no attempts while another instance runs that lacks its topic. If the restart takes over ten
// seconds, that instance sets the event aside, and its count of crashes begins again. Stop that instance, or roll the deploy back.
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
//   - `walferry dlq list` shows the time of the event.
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
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"regexp"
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

// These limit the messages that wait for an instance with their topic, so that they cannot fill the server's disk. The binding
// of a removed topic stays, because a removal looks like a crash, and because walferry stops at an event that no queue takes.
const (
	leftoverTime  = 7 * 24 * time.Hour
	leftoverBytes = 1 << 30
)

// declareBatch is the most queues that are declared together, each on its own channel.
const declareBatch = 16

// topicQueue keeps the leftovers of one of Config.Topics: messages that arrived while no instance had that topic.
// Each instance with the topic subscribes to it, so its number of consumers says whether one runs.
func topicQueue(group, topic string) string { return shorten(group + ".topics." + topic) }

// declareTopicQueues returns the topics that have a queue. The group also works without these queues and without its list.
func (c *consumer) declareTopicQueues(ctx context.Context, conn *amqp.Connection) (tracked []string, _ error) {
	if len(c.boundTopics()) == 0 {
		return nil, nil
	}
	err := declareQueue(conn, listQueue(c.cfg.Group), nil)
	if isRefused(err) {
		c.warnUntracked(ctx, err)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	arguments := amqp.Table{
		"x-single-active-consumer": true,
		"x-consumer-timeout":       ackTimeout.Milliseconds(),
		"x-message-ttl":            leftoverTime.Milliseconds(),
		"x-max-length-bytes":       int64(leftoverBytes),
	}
	for topics := range slices.Chunk(c.boundTopics(), declareBatch) {
		results := make([]error, len(topics))
		var declaring sync.WaitGroup
		for i, topic := range topics {
			declaring.Go(func() { results[i] = declareQueue(conn, topicQueue(c.cfg.Group, topic), arguments) })
		}
		declaring.Wait()
		for i, err := range results {
			switch {
			case err == nil:
				tracked = append(tracked, topics[i])
			case isRefused(err):
				c.warnUntracked(ctx, err)
			default:
				return nil, err
			}
		}
	}
	return tracked, nil
}

// offerTopics subscribes to the queue of each topic, and returns its leftovers to the group until the connection ends.
func (c *consumer) offerTopics(ctx context.Context, conn *amqp.Connection, running *sync.WaitGroup) error {
	if len(c.tracked) == 0 {
		return nil
	}
	channel, err := conn.Channel()
	if err != nil {
		return err
	}
	if err := channel.Qos(sendBatch, 0, false); err != nil {
		return err
	}
	for i, topic := range c.tracked {
		noWait := i < len(c.tracked)-1 // the answer to the last request follows all others
		leftovers, err := channel.Consume(topicQueue(c.cfg.Group, topic), "", false, false, false, noWait, nil)
		if err != nil {
			return fatalIfRefused(fmt.Errorf("subscribe to the queues of the topics: %w", err))
		}
		running.Go(func() {
			for d := range leftovers {
				c.restore(ctx, withWaiting(d, leftovers))
			}
			hangUp(conn) // if the queue was deleted, the next connection declares it
		})
	}
	return nil
}

// reclaim returns the leftovers that this instance asks for, but which are in the queues of other topics.
// It looks twice, because the active instance may be setting some aside while this one starts.
func (c *consumer) reclaim(ctx context.Context, conn *amqp.Connection) {
	if len(c.boundTopics()) == 0 {
		return
	}
	for looks := 0; looks < 2 && ctx.Err() == nil; {
		listed, err := c.readTopics(ctx, conn, true)
		for _, other := range listed {
			overlaps := slices.ContainsFunc(c.cfg.Topics, func(topic string) bool { return mayOverlap(topic, other) })
			if overlaps && !slices.Contains(c.cfg.Topics, other) {
				err = errors.Join(err, c.reclaimFrom(ctx, conn, other))
			}
		}
		if err == nil || isRefused(err) {
			looks++
		}
		engine.Wait(ctx, holdTime)
	}
}

// reclaimFrom reads the queue of another topic. What this instance does not ask for returns there when the channel closes.
func (c *consumer) reclaimFrom(ctx context.Context, conn *amqp.Connection, other string) error {
	name := topicQueue(c.cfg.Group, other)
	queue, err := inspect(conn, name)
	if isMissing(err) {
		return nil
	}
	if err != nil || queue.Messages == 0 {
		return err
	}
	prefetch := sendBatch
	if hasWildcard(other) { // it may have to read past other topics
		prefetch = math.MaxUint16
	}
	return withChannel(conn, func(channel *amqp.Channel) error {
		if err := channel.Qos(prefetch, 0, false); err != nil {
			return err
		}
		leftovers, err := channel.Consume(name, "", false, false, false, false, nil)
		if err != nil {
			return err
		}
		isForeign := func(r *record) bool { return !matchesAny(c.cfg.Topics, r.message.Topic) }
		for unread := queue.Messages; unread > 0; {
			select {
			case d, ok := <-leftovers:
				if !ok {
					return amqp.ErrClosed
				}
				batch := withWaiting(d, leftovers)
				unread -= len(batch)
				c.restore(ctx, slices.DeleteFunc(batch, isForeign))
			case <-time.After(requestTimeout): // another instance has taken the rest, or the prefetch count is used up
				return nil
			}
		}
		_, err = channel.Consume(name, "flush", false, false, false, false, nil) // see [assignment.end]
		return errors.Join(err, channel.Cancel("flush", false))
	})
}

// withWaiting returns a delivery, and those that follow it without a pause, up to sendBatch.
func withWaiting(first amqp.Delivery, more <-chan amqp.Delivery) []*record {
	batch := []*record{newRecord(first)}
	for len(batch) < sendBatch {
		select {
		case d, ok := <-more:
			if !ok {
				return batch
			}
			batch = append(batch, newRecord(d))
		case <-time.After(time.Millisecond):
			return batch
		}
	}
	return batch
}

// restore moves leftovers to the queue of the group. It tries until ctx ends.
// A full queue may refuse a message and take the next, so only one of each key is under way.
func (c *consumer) restore(ctx context.Context, leftovers []*record) {
	for len(leftovers) > 0 && ctx.Err() == nil {
		batch := firstOfEachKey(leftovers)
		copies := make([]amqp.Publishing, len(batch))
		for i, r := range batch {
			copies[i] = copyOf(&r.delivery)
		}
		err := c.publisher.publish(ctx, c.cfg.Group, copies...)
		refusal, full := errors.AsType[fullError](err)
		for i, r := range batch {
			if err == nil || full && refusal.stored[i] {
				_ = r.delivery.Ack(false) // an error also ends the deliveries
				leftovers = slices.DeleteFunc(leftovers, func(other *record) bool { return other == r })
			}
		}
		if err != nil && ctx.Err() == nil {
			c.engine.Log.State(ctx, slog.LevelWarn, "consume: events that were kept for a topic cannot return to the group", "error", err)
			engine.Wait(ctx, retryInterval)
		}
	}
}

func firstOfEachKey(records []*record) (first []*record) {
	seen := map[string]bool{}
	for _, r := range records {
		if key := r.message.Key; key == nil || !seen[string(key)] {
			seen[string(key)] = true
			first = append(first, r)
		}
	}
	return first
}

// ackTimeout replaces the server's consumer_timeout of 30 minutes, because a key may wait for its next attempt for much longer.
const ackTimeout = 30 * 24 * time.Hour

const defaultExchange = "amq.default"

var columnPlaceholder = regexp.MustCompile(`\{.+\}`)

// declare creates what is missing. The state queue comes last, so it proves that the group's queue has existed.
func (c *consumer) declare(conn *amqp.Connection) error {
	queue, dead := c.cfg.Group, c.cfg.DeadLetters
	known, err := exists(conn, stateQueue(queue))
	if err != nil {
		return err
	}
	found, err := exists(conn, queue)
	if err != nil {
		return err
	}
	if known && !found {
		return fatalError{fmt.Errorf("the queue was deleted, with any events that the group had not handled; "+
			"to continue with a new one, delete the queue %s too", stateQueue(queue))}
	}
	if dead != "" {
		if found, err = exists(conn, dead); err == nil && !found {
			err = declareQueue(conn, dead, nil)
		}
		if err != nil {
			return err
		}
	}
	arguments := amqp.Table{"x-consumer-timeout": ackTimeout.Milliseconds()}
	maps.Copy(arguments, c.opts.QueueArguments)
	arguments["x-single-active-consumer"] = true
	if err := declareQueue(conn, queue, arguments); err != nil {
		return err
	}
	return declareStateQueue(conn, queue)
}

// isQueueOf reports whether a group needs a name for a queue of its own.
func isQueueOf(group, name string) bool {
	own := []string{group, stateQueue(group), listQueue(group)}
	return slices.Contains(own, name) || strings.HasPrefix(name, topicQueue(group, ""))
}

// checkExchange returns an error if the topics could never be bound.
func checkExchange(exchange, group string, topics []string) error {
	switch {
	case exchange == defaultExchange && !slices.Equal(topics, []string{group}):
		return errors.New("consume: the default exchange delivers by the name of the queue, so Config.Topics must have only Config.Group")
	case strings.Contains(exchange, "{topic}") && slices.ContainsFunc(topics, hasWildcard):
		return errors.New("consume: Options.Exchange has {topic}, so list each of Config.Topics without wildcards")
	case columnPlaceholder.MatchString(strings.ReplaceAll(exchange, "{topic}", "")):
		return fmt.Errorf("consume: Options.Exchange %q has a placeholder that only walferry can fill; name the exchange of this group's events", exchange)
	}
	return nil
}

// boundTopics returns the topics that need a binding.
func (c *consumer) boundTopics() []string {
	if c.opts.Exchange == defaultExchange { // it has a binding for each queue, and allows no other
		return nil
	}
	return c.cfg.Topics
}

// bind binds the topics and records them. Another instance takes a binding for one that was made by hand, unless it finds
// the topic. It finds a name by its queue, but a wildcard only in the list, so wildcards wait for the record.
func (c *consumer) bind(ctx context.Context, conn *amqp.Connection) error {
	var names, wildcards []string
	for _, topic := range c.boundTopics() {
		if hasWildcard(topic) {
			wildcards = append(wildcards, topic)
		} else {
			names = append(names, topic)
		}
	}
	if err := c.bindTopics(conn, names); err != nil {
		return err
	}
	unrecorded := c.recordTopics(ctx, conn)
	if unrecorded != nil && !mayBeAlarm(unrecorded) {
		return unrecorded
	}
	// During an alarm the record waits in the server, as new events do.
	return cmp.Or(c.bindTopics(conn, wildcards), unrecorded)
}

func mayBeAlarm(err error) bool { return errors.Is(err, context.DeadlineExceeded) }

func (c *consumer) bindTopics(conn *amqp.Connection, topics []string) error {
	if len(topics) == 0 {
		return nil
	}
	return withChannel(conn, func(channel *amqp.Channel) error {
		for _, topic := range topics {
			exchange := strings.ReplaceAll(c.opts.Exchange, "{topic}", topic)
			if err := channel.QueueBind(c.cfg.Group, topic, exchange, false, nil); err != nil {
				return fatalIfRefused(fmt.Errorf("bind %s to exchange %s: %w", topic, exchange, err))
			}
		}
		return nil
	})
}

// keepBound binds the topics again at intervals. Bindings are deleted with their exchange, and AMQP neither reports that nor lists them.
// err is the result of the first attempt.
func (c *consumer) keepBound(ctx context.Context, conn *amqp.Connection, err error) {
	for {
		c.report(err)
		pause := bindInterval
		if err != nil {
			pause = retryInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		err = c.bind(ctx, conn)
	}
}

// declareQueue creates a quorum queue, or checks that the one with that name has the same arguments.
func declareQueue(conn *amqp.Connection, name string, more amqp.Table) error {
	arguments := amqp.Table{}
	// Since version 4, RabbitMQ drops a message after 20 deliveries, and each restart counts for all that are prefetched.
	if !strings.HasPrefix(fmt.Sprint(conn.Properties["version"]), "3.") {
		arguments["x-delivery-limit"] = -1
	}
	maps.Copy(arguments, more)
	arguments["x-queue-type"] = "quorum"
	return withChannel(conn, func(channel *amqp.Channel) error {
		if _, err := channel.QueueDeclare(name, true, false, false, false, arguments); err != nil {
			return fatalIfRefused(fmt.Errorf("declare queue %s: %w", name, err))
		}
		return nil
	})
}

func inspect(conn *amqp.Connection, name string) (queue amqp.Queue, err error) {
	err = withChannel(conn, func(channel *amqp.Channel) error {
		queue, err = channel.QueueDeclarePassive(name, true, false, false, false, nil)
		return err
	})
	return queue, err
}

func exists(conn *amqp.Connection, name string) (bool, error) {
	_, err := inspect(conn, name)
	if isMissing(err) {
		return false, nil
	}
	if err != nil {
		return false, fatalIfRefused(fmt.Errorf("look for queue %s: %w", name, err))
	}
	return true, nil
}

// isMissing reports whether a request has failed because its queue does not exist. A queue whose node is down has the same code, with another text.
func isMissing(err error) bool {
	refusal, ok := errors.AsType[*amqp.Error](err)
	return ok && refusal.Code == amqp.NotFound && strings.HasPrefix(refusal.Reason, "NOT_FOUND - no queue")
}

// isRefused reports whether a request has failed for a missing permission, a limit, or a queue with other arguments.
func isRefused(err error) bool {
	refusal, ok := errors.AsType[*amqp.Error](err)
	return ok && (refusal.Code == amqp.AccessRefused || refusal.Code == amqp.PreconditionFailed)
}

func fatalIfRefused(err error) error {
	if isRefused(err) {
		return fatalError{err}
	}
	return err
}

// topicList is a message of the queue GROUP.topics, as JSON. Together they have each topic that an instance has ever bound,
// because AMQP cannot list bindings. It is no part of the state, which earlier releases replace without unknown fields.
type topicList struct {
	Topics []string `json:"topics"`
}

var errListInUse = errors.New("another instance holds the group's list of topics")

func listQueue(group string) string { return shorten(group + ".topics") }

// shorten replaces the end of a queue's name with a hash, if the name is too long.
func shorten(name string) string {
	if len(name) <= longestName {
		return name
	}
	sum := sha256.Sum256([]byte(name))
	suffix := fmt.Sprintf(".%x", sum[:8])
	return strings.ToValidUTF8(name[:longestName-len(suffix)], "") + suffix
}

// recordTopics adds the topics of this instance to the group's list. It publishes nothing if the list has them.
func (c *consumer) recordTopics(ctx context.Context, conn *amqp.Connection) error {
	if c.recorded.Load() || len(c.tracked) == 0 {
		return nil
	}
	listed, unread := c.readTopics(ctx, conn, false)
	if isRefused(unread) {
		c.warnUntracked(ctx, unread)
		c.tracked = nil
		return nil
	}
	mayBeNew := func(topic string) bool { return !slices.Contains(listed, topic) }
	if slices.ContainsFunc(c.tracked, mayBeNew) {
		// A single message is stored as soon as an alarm ends, while a replacement would need further requests.
		queue := listQueue(c.cfg.Group)
		body, err := json.Marshal(topicList{c.tracked})
		if err == nil {
			err = c.publisher.publish(ctx, queue, amqp.Publishing{ContentType: "application/json", Body: body})
		}
		switch {
		case isRefused(err):
			c.warnUntracked(ctx, err)
		case err != nil:
			return fmt.Errorf("record the topics in queue %s: %w", queue, err)
		case len(listed) > 0 || unread != nil:
			c.compactTopics(ctx)
		}
	}
	c.recorded.Store(true)
	return nil
}

func (c *consumer) warnUntracked(ctx context.Context, refusal error) {
	c.warned.Do(func() {
		c.engine.Log.Event(ctx, slog.LevelWarn, "consume: RabbitMQ refuses a queue for the group's topics, "+
			"so an instance that lacks a topic may get its events; allow the queue before you change Config.Topics", "error", refusal)
	})
}

// readTopics returns the group's whole list, or an error. If one is expected, it waits for it.
func (c *consumer) readTopics(ctx context.Context, conn *amqp.Connection, expected bool) ([]string, error) {
	topics, err := c.readTopicsOnce(ctx, conn, expected)
	if errors.Is(err, errListInUse) {
		return c.readTopicsOnce(ctx, conn, true)
	}
	return topics, err
}

func (c *consumer) readTopicsOnce(ctx context.Context, conn *amqp.Connection, expected bool) (topics []string, _ error) {
	name := listQueue(c.cfg.Group)
	err := withChannel(conn, func(channel *amqp.Channel) error {
		taken, err := takeStates(ctx, channel, name, expected)
		if err != nil {
			return err
		}
		queue, err := inspect(conn, name)
		if err != nil {
			return err
		}
		// A quorum queue counts each message that was taken, and has not returned, as a consumer.
		if queue.Messages+queue.Consumers > len(taken) {
			return errListInUse
		}
		topics, err = mergeTopics(taken)
		return err
	})
	if isMissing(err) {
		return nil, nil
	}
	return topics, err
}

// compactTopics replaces the messages of the group's list with one. If that fails, the list is still complete.
func (c *consumer) compactTopics(ctx context.Context) {
	merge := func(taken []amqp.Delivery) ([]byte, error) {
		topics, err := mergeTopics(taken)
		if err != nil {
			return nil, err
		}
		return json.Marshal(topicList{topics})
	}
	_ = c.publisher.do(ctx, func(ctx context.Context, out *outlet) error {
		return replaceMessage(ctx, out.conn, listQueue(c.cfg.Group), true, merge)
	})
}

func mergeTopics(lists []amqp.Delivery) (topics []string, _ error) {
	for _, d := range lists {
		var list topicList
		if err := json.Unmarshal(d.Body, &list); err != nil {
			return nil, fmt.Errorf("read queue %s: %w", d.RoutingKey, err)
		}
		topics = append(topics, list.Topics...)
	}
	slices.Sort(topics)
	return slices.Compact(topics), nil
}

func hasWildcard(topic string) bool {
	return slices.ContainsFunc(words(topic), func(word string) bool { return word == "*" || word == "#" })
}

// mayOverlap reports whether a routing key may match two binding keys.
func mayOverlap(a, b string) bool {
	return matches(a, b) || matches(b, a) || hasWildcard(a) && hasWildcard(b)
}

func matchesAny(bindings []string, routingKey string) bool {
	return slices.ContainsFunc(bindings, func(binding string) bool { return matches(binding, routingKey) })
}

// matches reports whether a topic exchange passes a routing key through a binding key.
func matches(binding, routingKey string) bool {
	return binding == routingKey || matchWords(words(binding), words(routingKey))
}

func words(key string) []string {
	if key == "" {
		return nil
	}
	return strings.Split(key, ".")
}

func matchWords(pattern, key []string) bool {
	// matched[n] says that the pattern so far matches the first n words of the key.
	matched := make([]bool, len(key)+1)
	matched[0] = true
	for _, word := range pattern {
		if word == "#" {
			for n := range key {
				matched[n+1] = matched[n+1] || matched[n]
			}
			continue
		}
		for n := range slices.Backward(key) {
			matched[n+1] = matched[n] && (word == "*" || word == key[n])
		}
		matched[0] = false
	}
	return matched[len(key)]
}

// consume connects, stands by, and handles records until ctx or the connection ends. Handlers get the context work.
func (c *consumer) consume(ctx, work context.Context) error {
	conn, err := c.cluster.dial(ctx)
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer hangUp(conn)
	interrupt := func() { hangUp(conn) } // the client's requests have no context
	keep := context.AfterFunc(ctx, interrupt)
	defer func() { keep() }()
	if err := c.declare(conn); err != nil {
		return err
	}
	if c.tracked, err = c.declareTopicQueues(ctx, conn); err != nil {
		return err
	}
	// During an alarm a new topic cannot be recorded. The queue must be emptied all the same, and keepBound tries again.
	unrecorded := c.bind(ctx, conn)
	if unrecorded != nil && !mayBeAlarm(unrecorded) {
		return unrecorded
	}
	a, err := c.subscribe(ctx, conn)
	if err != nil {
		return err
	}
	connected, disconnect := context.WithCancel(ctx)
	defer disconnect()
	// This follows the subscription, so that the queue is only handed to an instance that waits for it.
	if err := c.offerTopics(connected, conn, &running); err != nil {
		return err
	}
	running.Go(func() { c.keepBound(connected, conn, unrecorded) })
	running.Go(func() { c.reclaim(connected, conn) })
	for {
		first, ok := <-a.deliveries
		if !ok {
			return a.interruption()
		}
		if err := readState(ctx, conn, c.cfg.Group, &a.found, a.found != state{}); err != nil || !keep() {
			return err
		}
		if err := a.run(ctx, work, first); !errors.Is(err, errHandedOver) {
			return err
		}
		keep = context.AfterFunc(ctx, interrupt)
		if !a.finished.Load() { // the queue may come straight back
			engine.Wait(ctx, reviewInterval)
		}
		if a, err = c.subscribe(ctx, conn); err != nil {
			return err
		}
	}
}

func (c *consumer) subscribe(ctx context.Context, conn *amqp.Connection) (*assignment, error) {
	a := &assignment{consumer: c, conn: conn, saved: make(chan struct{}, 1)}
	return a, a.open(ctx)
}
