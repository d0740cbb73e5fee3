package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	entries "github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
)

// operators start and stop the processes of a world. There is one operator, and a second for a standby.
type operators struct {
	world *world
	over  chan struct{} // closed when no process is to be started any more
	gone  chan struct{} // closed when the operators have gone home

	// The world's lock guards the following.
	current []*process // of each operator, nil: none yet
	started int        // processes so far
}

func newOperators(w *world) *operators {
	return &operators{world: w, over: make(chan struct{}), gone: make(chan struct{}), current: make([]*process, w.profile.instances())}
}

// open starts the operators and waits until they have gone home.
func (ops *operators) open() {
	defer close(ops.gone)
	if late := ops.world.profile.catchUp.late; late > 0 {
		<-time.After(late)
	}
	var group sync.WaitGroup
	for n := range ops.current {
		group.Go(func() { ops.operate(n) })
	}
	group.Wait()
}

// operate is what systemd or Kubernetes does, on one of several machines: it starts a process whenever there is none.
func (ops *operators) operate(operator int) {
	r := ops.world.random(streamOperator + uint64(operator))
	for {
		p := ops.start(operator)
		select {
		case <-p.ended:
			ops.judgeStop(p)
		case <-p.dead:
		}
		select {
		case <-ops.over:
			return
		case <-time.After(time.Duration(r.Int64N(int64(2 * time.Second)))):
		}
	}
}

// start starts a process of an operator.
func (ops *operators) start(operator int) *process {
	w := ops.world
	ctx, stop := context.WithCancel(context.Background())
	p := &process{
		world: w, stop: stop, ended: make(chan struct{}), dead: make(chan struct{}), live: map[*wire]struct{}{},
	}
	w.mu.Lock()
	ops.started++
	p.n = ops.started
	w.mu.Unlock()
	database := w.config.Databases[0]
	database.DSN += config.Secret("?sslmode=disable&application_name=" + p.name())
	process := wiring.NewProcess()
	o := bridge.Options{Settings: entries.SettingsOf(w.config, database, w.log.With().Int("process", p.n).Logger()), Metrics: metrics()}
	o.AdoptSlot = !w.history.hasCheckpoint()
	o.Dial, o.DialPostgres = p.dialKafka, p.dialPostgres
	if w.kafka == nil {
		var values state.Store
		if w.profile.interval > 0 {
			values = store{w.store, p}
		}
		process = process.WithStandIns(windowBroker{p}, values, letters{w.letters, p})
	}
	p.bridge = bridge.New(process, o)
	w.mu.Lock()
	w.processes = append(w.processes, p)
	ops.current[operator] = p
	w.tracef("process %d starts", p.n)
	w.mu.Unlock()
	go func() {
		defer close(p.ended)
		defer process.Close()
		defer stop()
		if err := p.bridge.Run(ctx); err != nil && !p.isKilled() {
			w.violate("process %d has given up: %v", p.n, err)
		}
	}()
	return p
}

// judgeStop judges a process that has ended as it was asked to: unless something was in its
// way, nothing that it sent comes again.
func (ops *operators) judgeStop(p *process) {
	w := ops.world
	w.mu.Lock()
	took := time.Since(p.asked)
	inOrder := p.orderly && p.breaks == w.breaks && took < w.config.Databases[0].DrainTimeout
	w.tracef("process %d has stopped after %s, in order: %t", p.n, took, inOrder)
	w.mu.Unlock()
	if !inOrder {
		return
	}
	orderlyStops.Add(1)
	if w.table != nil {
		w.table.orderly(p)
	} else {
		w.history.orderly(p)
	}
}

// running returns the latest process of each operator.
func (ops *operators) running() []*process {
	ops.world.mu.Lock()
	defer ops.world.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(ops.current), func(p *process) bool { return p == nil })
}

// victim returns a process, most often the one that has the slot.
func (ops *operators) victim(r *rand.Rand) *process {
	w := ops.world
	running := ops.running()
	if len(running) < 2 {
		return append(running, nil)[0]
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	p := running[r.IntN(2)]
	if r.IntN(4) > 0 && w.latest != nil && slices.Contains(running, w.latest.process) {
		p = w.latest.process
	}
	return p
}

// stopAll stops the last processes, and waits for the end of all.
func (ops *operators) stopAll() {
	w := ops.world
	close(ops.over)
	last := ops.running()
	for _, p := range last {
		p.terminate()
	}
	select {
	case <-ops.gone:
	case <-time.After(settleWithin):
		w.violate("not all have stopped %s after SIGTERM: %s", settleWithin, statuses(last))
	}
	w.mu.Lock()
	processes := slices.Clone(w.processes)
	w.mu.Unlock()
	for _, p := range processes {
		select {
		case <-p.ended:
		case <-time.After(settleWithin):
			w.violate("what is left of process %d has not ended: %+v", p.n, p.bridge.Status())
		}
	}
}
