package nats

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

// savedEnd is the stored form of an end.
type savedEnd struct {
	Version int       `json:"version"`
	Created time.Time `json:"created"`
	Last    uint64    `json:"last"`
	ID      string    `json:"message_id"`
}

// end says how far a stream has acknowledged events.
type end struct {
	stream  string
	last    atomic.Uint64 // 0 if it has acknowledged none
	id      string        // of the message at last; "" if it is not known
	created time.Time     // tells a stream from a later one with its name
	rewound uint64        // what last was before the latest loss
}

// audit finds acknowledged events that a stream has lost. A server syncs its files only every two minutes by default, and a stream
// can be deleted while the checkpoint lives on.
type audit struct {
	lost func(broker.Loss)

	mu   sync.Mutex // is held while a loss is reported, so that Ends does not forget it before
	ends map[string]*end
}

func newAudit(cfg broker.Config) *audit {
	a := &audit{lost: cfg.Lost, ends: map[string]*end{}}
	if a.lost == nil {
		a.lost = func(broker.Loss) {}
	}
	for key, value := range cfg.Ends {
		var saved savedEnd
		name, ok := strings.CutPrefix(key, endPrefix)
		if ok && json.Unmarshal(value, &saved) == nil && saved.Version == 1 && saved.Last > 0 && !saved.Created.IsZero() {
			e := a.end(name)
			e.created, e.id = saved.Created, saved.ID
			e.last.Store(saved.Last)
		}
	}
	return a
}

// Ends implements broker.Audited.
func (a *audit) Ends() map[string][]byte {
	a.mu.Lock()
	defer a.mu.Unlock()
	values := map[string][]byte{}
	for name, e := range a.ends {
		values[endPrefix+name], _ = json.Marshal(savedEnd{1, e.created.UTC(), e.last.Load(), e.id}) // cannot fail for this type
	}
	return values
}

func (a *audit) names() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Keys(a.ends))
}

func (a *audit) end(stream string) *end {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ends[stream] == nil {
		a.ends[stream] = &end{stream: stream}
	}
	return a.ends[stream]
}

// stored notes that the message with an id is acknowledged at a sequence. floor is what e.last was before it was sent.
func (a *audit) stored(e *end, floor, sequence uint64, id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if sequence <= floor {
		a.shortened(e, floor, sequence-1)
	}
	if sequence > e.last.Load() {
		e.id = id
		e.last.Store(sequence)
	}
}

// inspect reads a stream, and compares it with what it has acknowledged. It returns nil if the stream does not exist.
func (a *audit) inspect(ctx context.Context, c *Conn, e *end) (*jetstream.StreamInfo, error) {
	a.mu.Lock()
	acknowledged, id := e.last.Load(), e.id // first, because the stream grows meanwhile
	a.mu.Unlock()
	info, err := c.Info(ctx, e.stream)
	if err != nil {
		return nil, err
	}
	var created time.Time
	var last *Message
	if info != nil {
		if created = info.Created; id != "" { // other publishers may have filled the place of what is lost
			if last, err = c.get(ctx, e.stream, query{Sequence: acknowledged}); err != nil {
				return nil, err
			}
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case acknowledged == 0:
	case !created.Equal(e.created):
		a.rewind(e, 0, acknowledged, fmt.Sprintf("was deleted after it had acknowledged sequence %d", acknowledged))
	case info.State.LastSeq < acknowledged:
		a.shortened(e, acknowledged, info.State.LastSeq)
	case last != nil && last.Header.Get(jetstream.MsgIDHeader) != id && e.last.Load() >= acknowledged:
		a.rewind(e, 0, 1, fmt.Sprintf("has lost sequence %d and maybe more, and has other messages in their place", acknowledged))
	}
	e.created = created
	return info, nil
}

// shortened reports that a stream has gone back from one sequence to another. Messages that were sent before that was found show the same loss.
// The caller holds a.mu.
func (a *audit) shortened(e *end, from, to uint64) {
	if from <= e.last.Load() || from > e.rewound {
		a.rewind(e, to, from-to, fmt.Sprintf("has lost the sequences %d to %d", to+1, from))
	}
}

func (a *audit) rewind(e *end, to, events uint64, what string) {
	a.lost(broker.Loss{What: "stream " + e.stream + " " + what, Events: events})
	e.rewound, e.id = e.last.Swap(to), ""
}

// dropped reports that a stream with interest retention has lost its last consumer of a subject, at some time after it had a sequence.
func (a *audit) dropped(stream, subject string, after uint64) {
	last := a.end(stream).last.Load()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lost(broker.Loss{
		What:   fmt.Sprintf("stream %s has lost its last consumer of subject %s, and may have dropped the sequences %d to %d", stream, subject, after+1, last),
		Events: last - min(after, last),
	})
}
