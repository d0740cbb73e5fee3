// Package subscribe has what a service needs to handle events, whichever broker delivers them. It imports no client.
//
// Write a [Handler], usually with a [Router], and give it with a [Config] to the constructor of your broker:
//
//	consumer, err := kafka.New(cfg, router.Handle, kgo.SeedBrokers(brokers...))   // consume/kafka
//	consumer, err := natsjs.New(cfg, router.Handle, js)                           // consume/natsjs
//	consumer, err := rabbitmq.New(cfg, router.Handle, rabbitmq.Options{URL: url}) // consume/rabbitmq
//
// With another broker, call [Router.Handle] from the loop of your client, and ask [IsUnavailable],
// [IsPermanent] and [Delay] what to do after an error.
//
// # What each consumer promises
//
//   - Each record is handled at least once: the handler returns nil, or the dead letter is written. [Once] and [WithInbox] skip duplicates.
//   - Records of a topic with the same key are handled one after another, in order. Records without a key have no order.
//   - A record that fails is handled again after a pause, by default forever. Only its key waits.
//   - An outage uses up no attempts, and pauses only the handlers that meet it: see [Unavailable].
//   - A record that ends the process uses up attempts, and the log names it.
//   - An orderly end of Run causes no duplicates, if the handlers return in time. After a crash, the last second may repeat.
//
// A record is a message that a consumer has received. A partition is what one instance of a service has at a time.
//
// A handler that ignores the end of its context may still run when another instance handles the next record of its key.
//
// # Connection pools
//
// Make the pool larger than [Config.Concurrency], and let handlers use their transaction instead of the pool. If every connection belongs
// to a handler that waits for a second connection, the handlers hang until [Config.Timeout], which counts as an attempt.
//
// # Outages
//
// The following failures do not count as attempts, so they never cause a dead letter:
//
//   - The inbox cannot call your function, because it gets no connection or its table is wrong.
//   - The connection breaks in your function or at the commit, and either Postgres reports a shutdown or a second connection fails too.
//   - [Router.Resolve] fails, with the exceptions that are listed there.
//   - The handler returns [Unavailable].
//
// After five keys in a row fail this way, the handler is paused, and gets one record about every five seconds. The consumer logs the outage
// every 30 seconds, and is not ready. A [Router] pauses only the affected event type. Other types continue until the waiting records fill
// half of [Config.MaxRecords] or [Config.MaxBytes].
//
// # Records that have to wait
//
// A single record may have to wait, such as a refund whose charge is not settled yet. Choose the error by whether the
// record may be given up:
//
//   - [RetryAfter] uses an attempt, so with [Config.Attempts] the record can become a dead letter. It counts toward the
//     pause only with a [BatchHandler].
//   - [Unavailable], also inside RetryAfter, never causes a dead letter, but counts toward the pause. After a restart,
//     the waiting records arrive in a row. Five such keys make the consumer unready until the handler succeeds again.
//
// # Records that crash the process
//
// A panic in another goroutine, or running out of memory, leaves no error to count. The consumer therefore counts crashes in the broker.
// After two crashes in a row, it handles its first records one at a time, and logs and stores the offset before each call. It does that for
// at most [Config.Concurrency] records and 30 seconds.
//
// A crash during such a call counts as an attempt, and the next start logs "a record has ended the process". The record becomes a dead
// letter after [Config.Attempts] crashes, but no fewer than two. If Attempts is not set, the process keeps crashing until you fix the
// handler.
//
// # Dead letters
//
// After a record has become a dead letter, the consumer continues with the next record of its key. The headers consume-topic,
// consume-partition, consume-offset and consume-error say where the dead letter came from, and why. Your own headers are removed if their
// names begin with "consume-".
//
// `walferry dlq replay` sends dead letters back to their group. The package of each broker describes the permissions and limits of a
// replay.
package subscribe

import (
	"context"
	"log/slog"
	"time"

	"github.com/walferry/walferry/consume/event"
)

// Handler handles one record. nil says that it is finished. After any other result the record is handled again, and later records of its key
// wait: see [Permanent], [RetryAfter] and [Unavailable] for exceptions. A panic counts as an error.
//
// The context ends only if the handler takes too long: see [ErrRevoked], [ErrDraining] and [ErrTimeout]. Do not finish the work in another
// goroutine after the return. A handler may change its message: each attempt, and a dead letter, has it as it was received.
//
// The value may be an envelope, or the reference of a claim check. [event.Read] and [Router] tell them from data.
type Handler func(ctx context.Context, m event.Message) error

// BatchHandler is a [Handler] for several records of one partition, those of a key in order. nil says that all are finished, and an error
// that none is. Then they come again in smaller batches. Only a record that fails alone uses up an attempt, or waits for [RetryAfter].
//
// If five batches in a row ask for a delay, the handler is paused as in an outage.
//
// Decode the messages with [event.Read]. With [WithInboxBatch], send the statements as one pgx.Batch to save round trips.
type BatchHandler func(ctx context.Context, messages []event.Message) error

// Consumer gives the records of a broker to a handler.
type Consumer interface {
	// Run handles records until ctx ends or an error needs a person. Then it waits for running handlers, and stores what is finished. It
	// returns nil if ctx has ended and all that has succeeded. Call it once.
	Run(ctx context.Context) error

	// Ready returns nil if the consumer is consuming, or stands by for another instance, and else why not. It does no I/O, so a readiness
	// probe can call it. Single records that fail do not count.
	//
	// A consumer is not ready if the broker does not answer, a topic is missing, it has not joined its group, there is an outage, or no running
	// handler has returned for 30 seconds. The reason is logged within ten seconds. If a service reads its own events, create their topic
	// before you use Ready as its readiness probe.
	//
	// An outage begins when five keys in a row find something [Unavailable]. Single records that fail or wait do not count.
	Ready() error

	// Status returns the partitions that this instance has, ordered by name and number.
	Status() []Status
}

// Config says what a [Consumer] reads, and how. Group and Topics are required. Durations and numbers have the default named here if they are 0.
type Config struct {
	// Group names the consumer. Its instances share the work, and continue where the last one has stopped. Consumers with different Topics
	// or handlers need different groups.
	Group string

	// Topics are the topics to read. A new group begins with their oldest records, or on RabbitMQ with the next ones.
	Topics []string

	// Concurrency is how many handlers run at the same time, each with another key. If they use a pool of connections, make the pool
	// larger than this. Default: 100.
	//
	// Partitions that have work share the handlers equally, by time.
	// So a backlog of slow records delays another partition only until a handler returns.
	Concurrency int

	// BatchSize is the most records that a [BatchHandler] gets at a time. It gets what has arrived, and never waits for more. Default: 100.
	BatchSize int

	// MaxRecords and MaxBytes limit what the consumer holds in memory of each partition. Records of keys that wait for another attempt have
	// one half, all others the other half. If a half is full, the consumer fetches no more of the partition until there is room. Up to one
	// fetch more may arrive. Defaults: 20,000 and 16 MiB. RabbitMQ has other limits: see consume/rabbitmq.
	MaxRecords, MaxBytes int

	// MinBackoff and MaxBackoff are the pauses before a record is handled again, the first and the longest. The pause doubles each time,
	// and varies by a quarter. Defaults: 100 ms and 1 minute.
	MinBackoff, MaxBackoff time.Duration

	// Attempts is how often a record is tried, while its key waits. Then it moves to DeadLetters. An error that is [Unavailable] does not
	// count. The count begins again when the partition moves or the service restarts, unless the record has ended the process. Default: no limit.
	Attempts int

	// DeadLetters is the topic for records that the consumer gives up, after all attempts or a [Permanent] error. If the
	// record cannot be written there, it keeps its place, and the consumer tries again. Empty: no record is ever given up.
	DeadLetters string

	// Timeout ends the context of a handler. The result of the handler still decides. Default: none.
	// The inbox and sagas also tell Postgres to end their transactions a little later, in case this machine is lost.
	//
	// Set it below DrainTimeout. Otherwise one handler that hangs can stop all keys for that long during a deploy.
	Timeout time.Duration

	// DrainTimeout is how long a rebalance and the end of Run wait for running handlers before their contexts end. Default: 30 s.
	//
	// On Kubernetes, set terminationGracePeriodSeconds higher than this.
	DrainTimeout time.Duration

	// CommitInterval is the longest time until the broker learns that a record is finished. After a crash, what was finished in that time
	// is handled again. Default: 1 s.
	CommitInterval time.Duration

	// Log gets errors of handlers and of the broker, with topic, partition and offset. The consumer adds no keys, values or headers to them.
	// Repeated lines are summed up every 30 seconds, with their number as "times". Default: slog.Default().
	Log *slog.Logger

	// Hooks are called in this order.
	Hooks []Hooks
}

// A dead letter has these headers, in addition to its original key, value and headers.
const (
	HeaderTopic     = "consume-topic"     // the original topic
	HeaderPartition = "consume-partition" // the original partition
	HeaderOffset    = "consume-offset"    // the original offset
	HeaderTimestamp = "consume-timestamp" // the original timestamp, in milliseconds since 1970
	HeaderGroup     = "consume-group"     // the group whose handler failed
	HeaderAttempts  = "consume-attempts"  // how often the handler failed
	HeaderError     = "consume-error"     // the first 1000 bytes of the last error
	HeaderOmitted   = "consume-omitted"   // true: the value was too large for a dead letter, and is only at the original offset
)
