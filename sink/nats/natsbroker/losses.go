package natsbroker

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
)

// endPrefix begins the name of a stream's end. No topic, and so no end of another broker, has a colon.
const endPrefix = "stream:"

// end says how far a stream has acknowledged events.
type end struct {
	stream  string
	last    atomic.Uint64 // 0 if it has acknowledged none
	id      string        // of the message at last; "" if it is not known
	created time.Time     // tells a stream from a later one with its name
	rewound uint64        // what last was before the latest loss
	checked receipt       // was acknowledged before the stream last showed that time of creation
	earlier []time.Time   // the times of creation that the same stream has shown before
}

// saved returns the stored form. The caller holds lossWatch.mu.
func (e *end) saved() savedEnd {
	return savedEnd{Version: 1, Created: e.created.UTC(), Last: e.last.Load(), ID: e.id, Checked: e.checked, Earlier: e.earlier}
}

// lossWatch finds acknowledged events that a stream has lost. A server syncs its files only every two minutes by default, and a stream
// can be deleted while the checkpoint lives on.
type lossWatch struct {
	lost func(broker.Loss)

	mu   sync.Mutex // is held while a loss is reported, so that Ends does not forget it before
	ends map[string]*end
}

func newLossWatch(cfg broker.Config) *lossWatch {
	w := &lossWatch{lost: cfg.Lost, ends: map[string]*end{}}
	if w.lost == nil {
		w.lost = func(broker.Loss) {}
	}
	for key, value := range cfg.Ends {
		if name, saved, ok := parseEnd(key, value); ok {
			e := w.end(name)
			e.created, e.id, e.checked, e.earlier = saved.Created, saved.ID, saved.Checked, saved.Earlier
			e.last.Store(saved.Last)
		}
	}
	return w
}

// parseEnd reads a stored end. ok is false unless it is that of a stream which has acknowledged events.
func parseEnd(key string, value []byte) (stream string, saved savedEnd, ok bool) {
	stream, ok = strings.CutPrefix(key, endPrefix)
	ok = ok && json.Unmarshal(value, &saved) == nil && saved.Version == 1 && saved.Last > 0 && !saved.Created.IsZero()
	return stream, saved, ok
}

func identity(stream string, created time.Time) broker.Identity {
	return broker.Identity{Name: endPrefix + stream, ID: created.UTC().Format(time.RFC3339Nano)}
}

// Ends implements broker.LossWatcher.
func (w *lossWatch) Ends() map[string][]byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	values := map[string][]byte{}
	for name, e := range w.ends {
		values[endPrefix+name], _ = json.Marshal(e.saved()) // cannot fail for this type
	}
	return values
}

func (w *lossWatch) names() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Keys(w.ends))
}

func (w *lossWatch) end(stream string) *end {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ends[stream] == nil {
		w.ends[stream] = &end{stream: stream}
	}
	return w.ends[stream]
}

// reveals reports whether an acknowledgement shows a loss that is not reported yet. See stored for floor.
func (w *lossWatch) reveals(e *end, floor, sequence uint64) bool {
	if sequence > floor {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return e.isNewLoss(floor)
}

// stored notes that the message with an id is acknowledged at a sequence. floor is what e.last was before it was sent.
func (w *lossWatch) stored(e *end, floor, sequence uint64, id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if sequence <= floor {
		w.shortened(e, floor, sequence-1)
	}
	if sequence > e.last.Load() {
		e.id = id
		e.last.Store(sequence)
	}
}

// inspect reads a stream, and compares it with what it has acknowledged. It returns nil if the stream does not exist.
func (w *lossWatch) inspect(ctx context.Context, c *Conn, e *end) (*jetstream.StreamInfo, error) {
	w.mu.Lock()
	saved := e.saved() // first, because the stream grows meanwhile
	w.mu.Unlock()
	acknowledged, id := saved.Last, saved.ID
	info, err := c.Info(ctx, e.stream)
	if err != nil {
		return nil, err
	}
	result, err := saved.compare(ctx, c, info)
	if err != nil {
		return nil, err
	}
	var created time.Time
	var last *Message
	if info != nil {
		created = info.Created
		if id != "" { // other publishers may have filled the place of what is lost
			if last, err = c.get(ctx, e.stream, query{Sequence: acknowledged}); err != nil {
				return nil, err
			}
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case acknowledged == 0:
	case result == undecided:
		what := fmt.Sprintf("has another time of creation, and no longer has the message at sequence %d, which would tell whether it was replaced", acknowledged)
		w.rewind(e, 0, broker.Loss{What: what, Unproven: true, Deleted: identity(e.stream, e.created)})
	case result == replaced:
		what := fmt.Sprintf("was deleted after it had acknowledged sequence %d", acknowledged)
		w.rewind(e, 0, broker.Loss{What: what, Events: acknowledged, Deleted: identity(e.stream, e.created)})
	case info.State.LastSeq < acknowledged:
		w.shortened(e, acknowledged, info.State.LastSeq)
	case last != nil && !hasID(last, id) && e.last.Load() >= acknowledged:
		w.rewind(e, 0, broker.Loss{What: fmt.Sprintf("has lost sequence %d and maybe more, and has other messages in their place", acknowledged), Events: 1})
	default:
		e.checked = receipt{acknowledged, id}
	}
	if result != same {
		e.earlier = nil
	} else if !created.Equal(e.created) {
		e.earlier = append(e.earlier, saved.Created)
	}
	e.created = created
	return info, nil
}

// isNewLoss reports whether it is news that the stream has gone back from a sequence. Messages that were sent before a loss was found show the
// same loss. The caller holds lossWatch.mu.
func (e *end) isNewLoss(from uint64) bool { return from <= e.last.Load() || from > e.rewound }

// shortened reports that a stream has gone back from one sequence to another. The caller holds w.mu.
func (w *lossWatch) shortened(e *end, from, to uint64) {
	if e.isNewLoss(from) {
		w.rewind(e, to, broker.Loss{What: fmt.Sprintf("has lost the sequences %d to %d", to+1, from), Events: from - to})
	}
}

func (w *lossWatch) rewind(e *end, to uint64, l broker.Loss) {
	l.What = "stream " + e.stream + " " + l.What
	w.lost(l)
	e.rewound, e.id = e.last.Swap(to), ""
}

// dropped reports that a stream with interest retention has lost its last consumer of a subject, at some time after it had a sequence.
func (w *lossWatch) dropped(stream, subject string, after uint64) {
	last := w.end(stream).last.Load()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lost(broker.Loss{
		What:   fmt.Sprintf("stream %s has lost its last consumer of subject %s, and may have dropped the sequences %d to %d", stream, subject, after+1, last),
		Events: last - min(after, last),
	})
}
