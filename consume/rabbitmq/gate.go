package rabbitmq

import (
	"maps"
	"sync"
	"time"

	"github.com/walferry/walferry/consume/internal/engine"
)

// mostRoutes limits the memory for routing keys that hardly repeat.
const mostRoutes = 10_000

// route is the way by which a message has reached the queue.
type route struct{ exchange, topic string }

// gate passes records to the engine. It holds those whose topic this instance lacks, and all later ones of their keys.
// They stay unacknowledged until [assignment.review] has found out where they belong.
type gate struct {
	topics    []string
	partition *engine.Partition[*record]
	holds     chan struct{} // a record was held

	mu   sync.Mutex
	open map[route]bool  // whether this instance handles a route, as far as that is known
	held []heldRecord    // in the order of their delivery
	keys map[string]bool // of the held records
}

type heldRecord struct {
	*record
	since time.Time
}

func newGate(topics []string, partition *engine.Partition[*record]) *gate {
	return &gate{
		topics: topics, partition: partition, holds: make(chan struct{}, 1),
		open: map[route]bool{}, keys: map[string]bool{},
	}
}

func (g *gate) receive(r *record) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.open) > mostRoutes {
		clear(g.open)
	}
	if !g.pass(r) {
		g.held = append(g.held, heldRecord{r, time.Now()})
		engine.Signal(g.holds)
	}
}

// pass gives a record to the engine, or else closes the gate for its key. It needs the lock.
func (g *gate) pass(r *record) bool {
	key := r.message.Key
	followsHeld := key != nil && g.keys[string(key)]
	if !followsHeld && g.isOpen(r.route()) {
		g.partition.Receive([]*record{r}, nil)
		return true
	}
	if key != nil {
		g.keys[string(key)] = true
	}
	return false
}

// isOpen reports whether this instance handles the records of a route. It needs the lock.
func (g *gate) isOpen(r route) bool {
	open, known := g.open[r]
	if known {
		return open
	}
	g.open[r] = matchesAny(g.topics, r.topic)
	return g.open[r]
}

// strangers returns the held records whose routes are not open, by their topics.
func (g *gate) strangers() map[string][]heldRecord {
	g.mu.Lock()
	defer g.mu.Unlock()
	byTopic := map[string][]heldRecord{}
	for _, h := range g.held {
		if !g.isOpen(h.route()) {
			byTopic[h.message.Topic] = append(byTopic[h.message.Topic], h)
		}
	}
	return byTopic
}

// release opens routes, forgets the records that have left the queue, and passes on what need not wait any longer.
func (g *gate) release(open map[route]bool, gone map[*record]bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	maps.Copy(g.open, open)
	clear(g.keys)
	held := g.held
	g.held = nil
	for _, h := range held {
		if !gone[h.record] && !g.pass(h.record) {
			g.held = append(g.held, h)
		}
	}
	if len(g.held) > 0 {
		engine.Signal(g.holds)
	}
}

func (g *gate) length() int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.held)
}
