package compacted

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/sink/kafka/kafkaclient"
)

const (
	// idleConnection is how long a Reader without callers stays connected. It is shorter than the time after which kgo silently replaces a connection.
	idleConnection = 10 * time.Second
	// idleContents is how long it keeps the values. A reload may have moved all databases to other brokers or another login.
	idleContents = time.Hour
)

// ErrStillReading is in the error of a Read whose context has ended while the brokers were sending records.
var ErrStillReading = errors.New("the topic is long, and is still being read")

// Reader answers questions about one topic. It is safe for concurrent use. One goroutine reads for all callers, and never waits for any of them.
type Reader struct {
	follower *follower
	requests chan request
	stop     context.CancelFunc
	stopped  chan struct{}
}

// Query asks for the records of one slot.
type Query struct {
	Client []kgo.Opt // how to reach the brokers, unless the Reader is connected
	Key    string    // of the slot's checkpoint; if it is empty, the answer has the checkpoints of all slots
	// Names are those of the databases that the process may ask for later. Asking for any other one may read the topic again.
	Names []string
}

// View is the answer to a Query.
type View struct {
	Committed []Record      // the latest value of each key
	Open      []Uncommitted // in the order of the topic for each producer
	Position
}

// Position says how far a Reader has read. Views with equal positions have equal records.
type Position struct {
	End  int64 // the first offset that was not read
	pass int
}

type request struct {
	Query
	answer chan answer // has room for it
}

type answer struct {
	view View
	err  error
}

// NewReader returns a Reader that connects when it is asked. It lives until Close, also after ctx has ended.
func NewReader(ctx context.Context, topic string) *Reader {
	ctx, stop := context.WithCancel(context.WithoutCancel(ctx))
	r := &Reader{follower: newFollower(topic), requests: make(chan request), stop: stop, stopped: make(chan struct{})}
	go r.run(ctx)
	return r
}

// Close ends all reads. It does not wait for the brokers.
func (r *Reader) Close() {
	r.stop()
	<-r.stopped
}

// Read reads to the present end of the topic, and answers q. If ctx ends first, the reading continues for later callers.
func (r *Reader) Read(ctx context.Context, q Query) (View, error) {
	asked := request{q, make(chan answer, 1)}
	select {
	case r.requests <- asked:
	case <-r.stopped:
		return View{}, kgo.ErrClientClosed
	case <-ctx.Done():
		return View{}, r.interrupted(ctx)
	}
	select {
	case a := <-asked.answer:
		return a.view, a.err
	case <-ctx.Done():
		return View{}, r.interrupted(ctx)
	}
}

// interrupted returns the error for a caller whose context has ended.
func (r *Reader) interrupted(ctx context.Context) error {
	err := kafkaclient.WithCause(ctx, ctx.Err())
	if delay := r.follower.delay.Load(); delay != nil {
		return fmt.Errorf("%w (%w)", *delay, err)
	}
	return err
}

// Fetched returns how many bytes were fetched since the start of the log. After the first Read, that is about the size of the topic.
func (r *Reader) Fetched() int64 { return r.follower.bytes.Load() }

func (r *Reader) run(ctx context.Context) {
	defer close(r.stopped)
	defer r.follower.disconnect()
	var disconnect, forget <-chan time.Time
	for {
		select {
		case first := <-r.requests:
			r.serve(ctx, r.waiting(first))
			disconnect = time.After(idleConnection)
			forget = time.After(idleContents)
		case <-disconnect:
			r.follower.disconnect()
		case <-forget:
			r.follower.beginAgain()
		case <-ctx.Done():
			return
		}
	}
}

// waiting returns first, and the other requests that wait now. A later one cannot share their answer, which may lack what was written before it.
func (r *Reader) waiting(first request) []request {
	requests := []request{first}
	for {
		select {
		case next := <-r.requests:
			requests = append(requests, next)
		default:
			return requests
		}
	}
}

func (r *Reader) serve(ctx context.Context, requests []request) {
	f := r.follower
	for _, q := range requests {
		for _, name := range append([]string{NameOf(q.Key)}, q.Names...) {
			if complete := f.contents.want(name); !complete {
				f.beginAgain()
			}
		}
	}
	err := f.catchUp(ctx, requests[0].Client)
	for _, q := range requests {
		if err != nil {
			q.answer <- answer{err: err}
			continue
		}
		committed, open := f.contents.of(q.Key)
		q.answer <- answer{view: View{committed, open, Position{f.next, f.passes}}}
	}
}
