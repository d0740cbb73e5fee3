// Package broker says what walferry needs of a destination of events. The destinations are in the folders of sink,
// and the package wiring chooses among them.
//
// Every broker can publish. What only some can do is an interface of its own, which the caller asks for with a type assertion.
package broker

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink"
)

// Broker is where the events of one database go.
type Broker interface {
	// Open returns a sink, with freshly read secrets.
	Open(ctx context.Context, cfg Config) (sink.Sink, error)
	// Classify returns the class of an error of the broker's sinks, and a hint for the operator. ok is false for other errors.
	Classify(err error) (class sink.Class, hint string, ok bool)
	Traits() Traits
}

// Traits are the differences between brokers that callers must know.
type Traits struct {
	Name string // for people, with the address
	// OneWriter is true if only one process can publish at a time. While a bridge runs, Open fails with ErrBusy in other processes.
	OneWriter bool
	// Sequenced is true if topics have no partitions, and an offset is the sequence of a message in its stream.
	Sequenced bool
	// SeparatesPrefixes is true if events whose topics have a prefix never reach the consumers of the topics without it. A replay needs that.
	SeparatesPrefixes bool
	// DropsRepeats is true if consumers may not get an event that the bridge sends again after a crash,
	// because the destination knows its ID. A replayed event has another ID.
	DropsRepeats bool
}

// Lingering is a Broker whose sinks hold events to fill a batch, until Sink.FlushLinger or for at most Linger.
type Lingering interface {
	Linger() time.Duration
}

// CheckPrefix fails if events whose topics have that prefix could reach the live consumers of b.
func CheckPrefix(b Broker, prefix string) error {
	if prefix == "" || b.Traits().SeparatesPrefixes {
		return nil
	}
	return hint.Errorf("--in-place sends the events to the live consumers, and --to stdout prints them",
		"%s cannot keep topics that begin with %q apart from the live ones", b.Traits().Name, prefix)
}

// ErrBusy reports that another process publishes to a broker with Traits.OneWriter.
var ErrBusy = errors.New("another process publishes there")

// ErrReopen reports that a topic now accepts an event that the sink would not send. Nothing has failed: flush the sink, and open a new one.
var ErrReopen = errors.New("its partitions or its configuration have changed")

// Config says how a sink publishes. Its functions may be nil.
type Config struct {
	sink.Config
	// Sources has the options of each of Route.Sources. A Broker cannot know them earlier, because a command adds the tables that match a pattern.
	Sources []*config.Routing
	// Screen checks each event against the limits of its topic, so that it is rejected alone, and before it is sent.
	Screen bool
	// Retrying says that the events are dead letters. A Refuser then waits in Publish for each answer, and rejects an event that is not accepted soon.
	Retrying bool
	// Like returns the topic whose number of partitions a new topic gets, if that topic exists.
	Like func(topic string) string
	// Created is called with a description of each topic that the sink creates. By default that is logged.
	Created func(topic string)
	// Acked is called serially for each acknowledged event. It must be quick.
	Acked func(Receipt)
	// Waiting is called serially with what must change for the broker to take an event, and with "" when nothing must. It must be quick.
	Waiting func(why string)
	// Failing is called while the oldest event keeps failing, whatever the cause may be, and with nil when that event has passed.
	// Calls are serial, and must be quick.
	Failing func(*Failure)
	// Busy is called serially with the key whose order limits the speed, or with nil if there is none. It must be quick.
	Busy func(*BusyKey)
	// Outcomes returns the function that counts what an endpoint answers for each event. It is told all outcomes that may occur. status is
	// empty unless the answer is an error. Any goroutine may call the result.
	Outcomes func(endpoint string, outcomes []string) (count func(outcome, status string))
	// Paced is called serially with the present limits of a sink that adapts its parallel requests, and with nil when that closes. It must be quick.
	Paced func(*Concurrency)
	// Draining reports whether the sink will be closed soon, even if events are left. Any goroutine may call it.
	Draining func() bool
	// Using is called before the first event goes to a topic that has an Identity, and maybe again. If it fails, the event is not sent.
	// If only the broker's answer tells the topic, it is called before the acknowledgement. Calls are serial.
	Using func(context.Context, Identity) error

	// Resumes says that the sink is a bridge's, which repeats events only because it does not know that they are stored. The broker may drop those.
	Resumes bool
	// Ends is the result of LossWatcher.Ends of an earlier sink.
	Ends map[string][]byte
	// Lost is called serially, also during Open. LossWatcher.Ends reflects a loss only after it has returned.
	Lost func(Loss)
}

// BusyKey describes a key whose events wait for each other. It leaves out the key itself, which may be personal data.
type BusyKey struct {
	Topic   string `json:"topic"`
	EventID string `json:"event_id"` // of the oldest event that waits
	Events  int    `json:"waiting_events"`
	Hint    string `json:"hint,omitempty"` // names a setting that can make the key faster
}

// Concurrency says how many requests a sink sends at a time. A value does not change once it is reported.
type Concurrency struct {
	Endpoints []EndpointLimit `json:"endpoints"`
}

// EndpointLimit is the number of parallel requests that one endpoint may get.
type EndpointLimit struct {
	Endpoint   string `json:"endpoint"`
	Limit      int    `json:"limit"` // at present
	Configured int    `json:"configured"`
}

// Receipt says where a broker has stored an event. Partition and Offset are -1 if the broker has no such thing.
type Receipt struct {
	ID        string `json:"id"` // the event's id
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}
