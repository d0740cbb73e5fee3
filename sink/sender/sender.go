// Package sender is the sink of destinations that answer requests. A destination supplies one function for each endpoint: send these
// messages, and return an outcome for each. The sender does the rest:
//
//   - It fills batches with different keys, oldest first. A key has one unanswered message at each endpoint, which keeps its order.
//     A message that Prepare marks as Unordered counts as one without a key.
//   - It finds the number of parallel requests that an endpoint can handle, and pauses one that fails. See pace.go.
//   - It tells the fault of an event from that of its endpoint, and makes dead letters only for the first. See blame.go.
//   - While a session drains, it sends only what lets the progress move. See queue.go.
package sender

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
	"github.com/walferry/walferry/sink/window"
)

const (
	// rounds is for how many rounds of parallel requests the window has events. A larger window finds more keys, but takes longer to drain,
	// and gives the garbage collector more to scan.
	rounds     = 32
	maxWaiting = 2048 // for one endpoint, beside the events in its requests
	maxPending = 8192
)

// Destination describes a kind of destination. T is what it keeps with each message.
type Destination[T any] struct {
	Key        string // the YAML path of its endpoints
	Noun       string // what users call an endpoint
	Unroutable string // the reason of an event that no endpoint takes; stored decisions depend on its text
	Endpoints  []Endpoint[T]
	MaxRecords int // limits the events that are not acknowledged
	// Prepare fills m.Data.Own, and returns how many bytes m takes in a batch. It runs in Publish. If the event can never be sent, the error
	// comes from route.Reject.
	Prepare func(m *Message[T], ev *decode.Event) (size int, err error)
	// Close is called once, when no request runs.
	Close func()
}

// Endpoint is one address of a Destination. An event goes to the first that takes its topic.
type Endpoint[T any] struct {
	Name        string   // for people, dead letters and metrics
	Topics      []string // patterns; none means all topics
	Concurrency int      // the most requests at a time
	Batch       int      // the most messages in a request
	BatchBytes  int      // the most bytes in a request with several messages
	Timeout     time.Duration
	GiveUpAfter time.Duration // how long an event may fail while others pass; 0: no limit
	// Prepare, if not nil, replaces that of the Destination, for a layout that depends on the endpoint.
	Prepare func(ctx context.Context, m *Message[T], ev *decode.Event) (size int, err error)
	// Send sends one request, and returns the outcome of each message, in their order. ctx ends after Timeout. The messages have different
	// keys, unless they are Unordered. They are reused after it has returned.
	Send func(ctx context.Context, batch []*Message[T]) []Outcome
}

// Message is an event on its way.
type Message[T any] = window.Message[Flight[T]]

// Flight is what the sender keeps with a message.
type Flight[T any] struct {
	Own T // belongs to the Destination

	record
	number uint64 // in the order of Publish
	size   int
	batch  int // the largest batch that it may be in
}

// Open returns the sink of d, which owns d even after an error. It connects to no endpoint, so that one that is down does not stop the others.
func Open[T any](ctx context.Context, cfg broker.Config, d Destination[T]) (sink.Sink, error) {
	prefix := cfg.Route.TopicPrefix
	if err := d.CheckReplay(prefix, nil); err != nil {
		d.Close()
		return nil, err
	}
	l := &link[T]{destination: d, routes: cfg.Route, retrying: cfg.Retrying, isDraining: cfg.Draining, paced: cfg.Paced, backlog: newBacklog()}
	pending := 0
	for _, e := range d.endpointsFor(prefix) {
		l.endpoints = append(l.endpoints, newEndpoint(e, cfg))
		parallel := e.Concurrency * e.Batch
		pending += min(rounds*parallel, parallel+maxWaiting)
	}
	l.reportLimits()
	pending = min(pending, maxPending, d.MaxRecords)
	l.alive, l.stop = context.WithCancel(context.WithoutCancel(ctx))
	l.out = window.New(cfg, window.Limits{Pending: pending, Sent: pending, Answer: math.MaxInt64 / 2}, l) // each request has its own timeout
	if cfg.Retrying {
		return l.out, nil
	}
	return parker[T]{window.Refuser[Flight[T]]{Sink: l.out}}, nil
}

// parker implements broker.Parker.
type parker[T any] struct{ window.Refuser[Flight[T]] }

func (parker[T]) ParksEach() {}

// CheckReplay fails if a replay with that prefix has no endpoint at all, or none for one of its topics. It needs only the topics of the endpoints.
func (d Destination[T]) CheckReplay(prefix string, topics []string) error {
	endpoints := d.endpointsFor(prefix)
	cure := fmt.Sprintf("--in-place sends the events to the live %ss; or put another %[1]s with topics: [%q] before them", d.Noun, prefix+"*")
	if len(endpoints) == 0 {
		return hint.Errorf(cure, "no %s of %s asks for topics that begin with %q", d.Noun, d.Key, prefix)
	}
	for _, topic := range topics {
		takesIt := func(e Endpoint[T]) bool { return route.Allows(e.Topics, topic) }
		if prefix != "" && !slices.ContainsFunc(endpoints, takesIt) {
			return hint.Errorf("choose the topics with --topic; "+cure, "no %s of %s asks for the topic %q", d.Noun, d.Key, topic)
		}
	}
	return nil
}

// endpointsFor returns the endpoints for topics with a prefix. Their patterns must spell it out, so that a replay reaches no live endpoint by a *.
func (d Destination[T]) endpointsFor(prefix string) (chosen []Endpoint[T]) {
	for _, e := range d.Endpoints {
		e.Topics = slices.DeleteFunc(slices.Clone(e.Topics), func(pattern string) bool { return !strings.HasPrefix(pattern, prefix) })
		if prefix == "" || len(e.Topics) > 0 {
			chosen = append(chosen, e)
		}
	}
	return chosen
}

// CheckTopics adds a finding for each pattern of topics that no endpoint takes. It needs only the topics of the endpoints.
func (d Destination[T]) CheckTopics(k *finding.Broker, topics []string) {
	uncovered := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		return slices.ContainsFunc(d.Endpoints, func(e Endpoint[T]) bool { return route.Allows(e.Topics, topic) })
	})
	slices.Sort(uncovered)
	why := fmt.Sprintf("an event that no %s takes halts its database, or becomes a dead letter", d.Noun)
	cure := fmt.Sprintf("add the topic to one %s of %s, or to ignore.topics", d.Noun, d.Key)
	for _, topic := range slices.Compact(uncovered) {
		if strings.Contains(topic, "*") {
			k.Suspect("topics", "no "+d.Noun+" takes all of "+topic, why, cure+", or list the topics that occur in allowed_topics")
		} else {
			k.Add(finding.Failure, "topics", "no "+d.Noun+" takes "+topic, why, cure)
		}
	}
}
