package seeds

import (
	"context"
	"io"
	"sync"
	"time"
)

const (
	// patience is how long a connection waits before the addresses are probed, and how much later than a seed an address may answer.
	patience = 500 * time.Millisecond
	// probeTimeout is the longest time for which one probe makes an address count as silent.
	probeTimeout = 10 * time.Second
	// slowFor is how long an address gets more time after a late answer, so that a slow broker can be used.
	slowFor   = time.Minute
	lookEvery = 50 * time.Millisecond

	// apiVersions is a request that needs no login: its size, key 18, version 0, correlation ID 0, and a client ID.
	apiVersions = "\x00\x00\x00\x12" + "\x00\x12" + "\x00\x00" + "\x00\x00\x00\x00" + "\x00\x08walferry"
)

// Probes finds out which addresses are silent. Each has at most one probe at a time, however many clients wait for it.
type Probes struct {
	alive context.Context

	mu     sync.Mutex
	byAddr map[string]history
}

// history is what the probes of one address have found.
type history struct {
	asked     time.Time // when the last probe began
	pending   bool      // that probe has not ended
	overtaken time.Time // when a seed answered during that probe

	answered time.Time     // when the last answer came
	delay    time.Duration // of that answer
}

// NewProbes returns Probes whose connections end with ctx.
func NewProbes(ctx context.Context) *Probes { return &Probes{alive: ctx, byAddr: map[string]history{}} }

// isSilent reports whether the probe of addr is still waiting, well after one of the others has answered.
func (p *Probes) isSilent(addr string, others []string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.byAddr[addr]
	if !h.pending {
		return false
	}
	for _, other := range others {
		if answered := p.byAddr[other].answered; h.overtaken.IsZero() && !answered.Before(h.asked) {
			h.overtaken = answered
			p.byAddr[addr] = h
		}
	}
	allowed := patience
	if time.Since(h.answered) < slowFor {
		allowed += 2 * h.delay
	}
	return !h.overtaken.IsZero() && time.Since(h.overtaken) > allowed
}

// awaitSilence returns true when addr is silent, and false when ctx ends.
func (p *Probes) awaitSilence(ctx context.Context, dial DialFunc, addr string, others []string) bool {
	began := time.Now()
	for pause := patience; ; pause = lookEvery {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(pause):
		}
		p.start(dial, addr, others, began)
		if p.isSilent(addr, others) {
			return true
		}
	}
}

// start probes addr and the others, unless addr has a probe that is pending or has begun after since.
func (p *Probes) start(dial DialFunc, addr string, others []string, since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if h := p.byAddr[addr]; h.pending || h.asked.After(since) {
		return
	}
	for _, target := range append([]string{addr}, others...) {
		if h := p.byAddr[target]; !h.pending {
			p.byAddr[target] = history{asked: time.Now(), pending: true, answered: h.answered, delay: h.delay}
			go func() { p.finish(target, answers(p.alive, dial, target)) }()
		}
	}
}

func (p *Probes) finish(addr string, answered bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := p.byAddr[addr]
	h.pending = false
	if answered {
		h.answered = time.Now()
		h.delay = h.answered.Sub(h.asked)
	}
	p.byAddr[addr] = h
}

// answers reports whether addr begins to answer a request.
func answers(ctx context.Context, dial DialFunc, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := dial(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	if _, err = io.WriteString(conn, apiVersions); err == nil {
		_, err = conn.Read(make([]byte, 4<<10)) // unread bytes would reset the connection
	}
	return err == nil
}
