package nats

import (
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
}

// end says how far a stream has acknowledged events.
type end struct {
	stream  string
	last    atomic.Uint64 // 0 if it has acknowledged none
	created time.Time     // tells a stream from a later one with its name
	rewound uint64        // what last was before the latest loss
}

// audit finds acknowledged events that a stream has lost. A server syncs its files only every two minutes by default, and a stream
// can be deleted while the checkpoint lives on. It implements broker.Audited.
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
		if name, ok := strings.CutPrefix(key, endPrefix); ok && json.Unmarshal(value, &saved) == nil && saved.Version == 1 && saved.Last > 0 {
			e := a.end(name)
			e.created = saved.Created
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
		values[endPrefix+name], _ = json.Marshal(savedEnd{1, e.created.UTC(), e.last.Load()}) // cannot fail for this type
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

// stored notes an acknowledged sequence. floor is what e.last was before the message was sent.
func (a *audit) stored(e *end, floor, sequence uint64) {
	if sequence <= floor {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.shortened(e, floor, sequence-1)
	}
	for last := e.last.Load(); last < sequence && !e.last.CompareAndSwap(last, sequence); {
		last = e.last.Load()
	}
}

// compare compares a stream, which is nil if it does not exist, with the sequence that it had acknowledged before it was looked up.
func (a *audit) compare(e *end, acknowledged uint64, info *jetstream.StreamInfo) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var created time.Time
	if info != nil {
		created = info.Created
	}
	switch replaced := !created.Equal(e.created); {
	case replaced && acknowledged > 0:
		a.lost(broker.Loss{What: fmt.Sprintf("stream %s was deleted after it had acknowledged sequence %d", e.stream, acknowledged), Events: acknowledged})
		e.rewound = e.last.Swap(0)
	case info != nil && info.State.LastSeq < acknowledged:
		a.shortened(e, acknowledged, info.State.LastSeq)
	}
	e.created = created
}

// shortened reports that a stream has gone back from one sequence to another. Messages that were sent before that was found show the same loss.
// The caller holds a.mu.
func (a *audit) shortened(e *end, from, to uint64) {
	if from > e.last.Load() && from <= e.rewound {
		return
	}
	a.lost(broker.Loss{What: fmt.Sprintf("stream %s has lost the sequences %d to %d", e.stream, to+1, from), Events: from - to})
	e.rewound = e.last.Swap(to)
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
