package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/memstate"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// world is one run of one seed: a scripted Postgres, a fake Kafka, and the bridge between
// them, process after process, and for some seeds a standby beside it, in one bubble of fake time.
type world struct {
	t         *testing.T
	seed      uint64
	profile   profile
	config    *config.Config
	pg        *walsender.Server
	kafka     *kfake.Cluster // nil on the paths with a window
	store     *memstate.Store
	letters   *memstate.Letters
	table     *table // nil unless it is polled; history then stays empty
	network   *kfake.VirtualNetwork
	history   *history
	load      *load
	operators *operators
	log       zerolog.Logger

	readersHealed atomic.Bool // no reader of a catch-up fails any more

	healing  sync.WaitGroup // faults that are not over
	messages sync.WaitGroup // of windows, on their way

	mu        sync.Mutex // guards the following; nothing is called while it is held
	processes []*process
	streams   map[uint32]*stream // by the server's pid
	latest    *stream
	freezeAt  *freezing       // the next process that writes a request like that
	wires     uint64          // so far
	nextCut   map[side]*cutAt // for the next wire
	planned   map[*fault]int  // see planNext
	slow      time.Duration   // added to every answer to a produce request
	lose      int             // answers to produce requests
	loseEnds  int             // answers to requests that end a transaction
	noBrokers bool
	noServer  bool // Postgres is down or on its way there
	cutOff    bool // the network to Postgres swallows everything
	strikes   map[*fault]int
	breaks    int // strikes that may keep a process from an orderly stop
	trace     []string
	faults    []string // violations
}

// process is one life of the bridge's process.
type process struct {
	world  *world
	n      int
	bridge *bridge.Bridge
	stop   context.CancelFunc
	ended  chan struct{} // closed when Run has returned
	dead   chan struct{} // closed when it was killed

	// The world's lock guards the following.
	killed  bool
	live    map[*wire]struct{}
	stream  *stream // the latest
	asked   time.Time
	orderly bool // it was streaming when it was asked to stop
	breaks  int  // the world's, when its latest stream began
	slowed  int  // strikes of slowAcks, likewise

	freezing *freezing // nil unless it is frozen
	frozen   time.Time // the last time
	thawed   time.Time // the last time
	sigterm  bool      // it came while the process was frozen
}

// stream is one session's replication stream.
type stream struct {
	process *process
	start   lsn
	began   time.Time

	// The world's lock guards the following.
	next    *stream // that of the slot's next holder; nil: this is the latest
	decoded lsn     // how far readers of a catch-up have come in its session; 0: there were none
	renewed bool    // its session had readers, and has ended by itself

	// The lock of history guards the following.
	confirmed lsn
	sent      lsn           // end of the last transaction of which it has put something into Kafka
	opened    bool          // it has fenced who had the checkpoints before, and reads them
	resume    *position     // from where it publishes: what was the checkpoint then
	due       map[place]int // ordinal of the next event by partition
	crashed   time.Time     // when it was ended while nothing else was in its way; else zero
}

// Streams of random numbers of a seed. Each has a purpose of its own, so that one more draw
// for one of them does not change the others.
const (
	streamProfile uint64 = iota
	streamLoad
	streamFaults
	streamOperator
	streamStandby
	streamCatchUp
	streamPadding
	streamPath
	streamStandbyNames
	streamWire uint64 = 1 << 16
)

func (w *world) random(purpose uint64) *rand.Rand { return rand.New(rand.NewPCG(w.seed, purpose)) }

// ports of the brokers; in each bubble there is a network of its own.
var ports = []int{9092, 9093, 9094}

// metrics are shared by all runs: what they count is not looked at.
var metrics = sync.OnceValue(func() *bridge.Metrics { return bridge.NewMetrics(prometheus.NewRegistry(), "sim", "sim") })

const walStart lsn = 0x1500000

func newWorld(t *testing.T, seed uint64, f focus, log zerolog.Logger) *world {
	w := &world{
		t: t, seed: seed, log: log, network: &kfake.VirtualNetwork{},
		streams: map[uint32]*stream{}, nextCut: map[side]*cutAt{}, strikes: map[*fault]int{}, planned: map[*fault]int{},
	}
	w.profile = newProfile(w.random(streamProfile), f.zombies)
	w.profile.onlyFault = f.fault
	w.profile.catchUp = newCatchUp(w.random(streamCatchUp))
	w.profile.choosePath(w.random(streamPath), f.path)
	w.profile.standbyNames = pick(w.random(streamStandbyNames), "", "", "standby", "*")
	w.operators = newOperators(w)
	w.load = newLoad(w.random(streamLoad), w.profile, w.struck)
	w.history = newHistory(w, walStart)
	w.store = &memstate.Store{}
	w.letters = &memstate.Letters{Store: w.store}
	brokers := "127.0.0.1:9092" // a window dials none
	if w.profile.path == slotToKafka {
		brokers = w.startKafka()
	}
	server := walsender.Config{
		Slot: "walferry", Start: walStart, SystemID: "7000", Timeline: 1, SenderTimeout: w.profile.senderTimeout,
		KeepaliveAfterCommit: w.profile.keepalives, OnStatusUpdate: w.history.statusUpdate, OnStream: w.streaming, Copies: w.copies(),
	}
	if w.profile.path == pollToWindow {
		w.table = newTable(w)
		server.OnQuery = w.table.transact
	}
	w.pg = walsender.New(server)
	w.pg.SetStandbyNames(w.profile.standbyNames)
	w.answerSQL()
	var err error
	w.config, err = config.Parse("sim.yaml", []byte(fmt.Sprintf(`
databases:
  - {name: shop, dsn: "postgres://walferry@127.0.0.1:5432/shop", %s}
kafka:
  brokers: %q
  compression: %s
  linger: %s
  max_record: %s
  max_buffered: %s
checkpoint: %s
delivery: %s
`, w.profile.source(), brokers, w.profile.compression, w.profile.linger, w.profile.maxRecord, w.profile.maxBuffered, w.profile.checkpoint(), w.profile.delivery())), nil)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// startKafka starts the fake Kafka, and returns the addresses of its brokers.
func (w *world) startKafka() string {
	var err error
	w.kafka, err = kfake.NewCluster(kfake.Ports(ports[:w.profile.brokers]...), kfake.ListenFn(w.network.Listen),
		kfake.SeedTopics(partitions, topics...), kfake.MaxVersions(w.profile.versions))
	if err != nil {
		w.t.Fatal(err)
	}
	w.history.kafka = w.kafka
	for _, key := range []kmsg.Key{kmsg.Produce, kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.EndTxn} {
		w.kafka.ControlKey(int16(key), w.history.observe)
	}
	return strings.Join(w.kafka.ListenAddrs(), ",")
}

// answerSQL answers the bridge's queries as a server does that is set up well.
func (w *world) answerSQL() {
	row := func(tag string, values func() []any) {
		w.pg.Handle(tag, func(string) walsender.Result { return walsender.Answer(values()...) })
	}
	row("server", func() []any {
		return []any{"7000", 1, 180001, "logical", false, "UTF8", "shop", int(w.profile.toldTimeout)}
	})
	row("publication", func() []any { return []any{"16390/700", true, true, 180001, true, false} })
	row("settings", func() []any { return []any{"statement_timeout", "0"} })
	row("set", func() []any { return []any{""} })
	row("routing", func() []any { return []any{1000, 1} })
	row("follow", func() []any { return []any{"public.outbox", outbox.ID, true, 1000} })
	row("tables", func() []any {
		return []any{outbox.ID, "r", "p", walsender.JSON(`["id","aggregatetype","aggregateid","type","payload","created_at"]`), walsender.JSON(""), "16410/700", false, false, false}
	})
	w.pg.Handle("names", func(string) walsender.Result { return walsender.Result{} })
	w.pg.Handle("polled", func(string) walsender.Result { return walsender.Result{} })
	w.pg.Handle("end", func(string) walsender.Result { return walsender.Answer("0/0") })
	w.pg.Handle("noted", func(string) walsender.Result { return walsender.Answer("", false) })
	w.pg.Handle("storage", func(string) walsender.Result { return walsender.Result{} })
	row("active", func() []any { return []any{w.pg.ActivePID()} })
	row("slot", func() []any {
		restart, at := w.pg.RestartLSN(), w.pg.Confirmed()
		if w.copies() == nil { // the load logs no restart points
			restart = at
		}
		return []any{
			"pgoutput", "logical", "shop", w.pg.ActivePID() != "", w.pg.ActivePID(), restart, at, "reserved", -1, "", false, w.pg.WALEnd(), "100:100:", w.pg.WALEnd(),
			"pid 1 application somebody", false, false, "walferry/walferry", w.profile.standbyNames, 0, -1, 0,
		}
	})
}

// streaming is told of each stream by the server, which holds its lock.
func (w *world) streaming(s walsender.Streaming) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.processes {
		if p.name() == s.Application {
			if w.latest != nil {
				w.succeeded(w.latest)
			}
			p.stream = &stream{process: p, start: s.Start, began: time.Now(), confirmed: s.Start, due: map[place]int{}}
			p.breaks, p.slowed = w.breaks, w.strikes[&slowAcks]
			w.streams[s.PID] = p.stream
			w.tracef("stream of process %d from %s", p.n, s.Start)
			if w.latest != nil {
				w.latest.next = p.stream
				if w.latest.process.freezing != nil {
					w.strikes[&takenOver]++
				}
			}
			w.latest = p.stream
		}
	}
}

func (w *world) streamOf(pid uint32) *stream {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.streams[pid]
}

func (p *process) latestStream() *stream {
	p.world.mu.Lock()
	defer p.world.mu.Unlock()
	return p.stream
}

func (p *process) name() string { return fmt.Sprintf("process-%d", p.n) }

func (w *world) processNamed(name string) *process {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.processes[slices.IndexFunc(w.processes, func(p *process) bool { return p.name() == name })]
}

func (p *process) isKilled() bool {
	p.world.mu.Lock()
	defer p.world.mu.Unlock()
	return p.killed
}

func (p *process) forget(wire *wire) {
	p.world.mu.Lock()
	defer p.world.mu.Unlock()
	delete(p.live, wire)
}

// terminate is SIGTERM. A frozen process hears of it when it goes on.
func (p *process) terminate() {
	streaming := p.bridge.Status().State == monitor.Streaming
	w := p.world
	w.mu.Lock()
	if p.freezing != nil {
		p.sigterm = true
		w.mu.Unlock()
		return
	}
	if p.asked.IsZero() {
		p.asked, p.orderly = time.Now(), streaming
	}
	w.tracef("SIGTERM to process %d, streaming: %t", p.n, streaming)
	w.mu.Unlock()
	p.stop()
}

// kill is SIGKILL: connections break, and nothing that the process does reaches anybody.
func (p *process) kill() {
	w := p.world
	w.mu.Lock()
	p.killed = true
	wires := p.live
	p.live = map[*wire]struct{}{}
	if p.freezing != nil { // for those who wait for its end
		close(p.freezing.thawed)
		p.freezing = nil
	}
	w.tracef("SIGKILL to process %d", p.n)
	s := p.undisturbed()
	w.mu.Unlock()
	w.history.crash(s)
	for wire := range wires {
		wire.cut()
	}
	close(p.dead)
	p.stop()
}

// answered is told of each response of a broker, and says how late it comes and whether it
// is lost instead.
func (w *world) answered(r *rand.Rand, key int16) (delay time.Duration, lost bool) {
	w.mu.Lock()
	slow := w.slow
	by := &lostResponse
	switch {
	case key == int16(kmsg.Produce) && w.lose > 0:
		w.lose--
		lost = true
	case key == int16(kmsg.EndTxn) && w.loseEnds > 0:
		w.loseEnds--
		lost, by = true, &lostCommit
	}
	if key != int16(kmsg.Produce) {
		slow = 0
	}
	w.mu.Unlock()
	if slow > 0 {
		w.struck(&slowAcks)
	}
	if lost {
		w.struck(by)
	}
	if latency := int64(w.profile.latency); latency > 0 {
		delay = time.Duration(latency/2 + r.Int64N(latency))
	}
	return delay + slow, lost
}

func (w *world) brokersAreDown() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.noBrokers
}

// mayHoldConfirmations reports whether a COMMIT that waits may have delayed a confirmation.
func (w *world) mayHoldConfirmations() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.profile.standbyNames == "*" && w.strikes[&standbyDown] > 0
}

// struck counts a fault that has had an effect.
func (w *world) struck(f *fault) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.strikes[f]++
	if f.breaks {
		w.breaks++
		w.tracef("struck: %s", f.name)
	}
}

// violate notes that a promise was broken.
func (w *world) violate(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.faults) < 5 {
		w.faults = append(w.faults, fmt.Sprintf(format, args...))
		w.tracef("VIOLATION "+format, args...)
	}
}

// tracef notes what happens, for the report of a violation; mu is held.
func (w *world) tracef(format string, args ...any) {
	w.trace = append(w.trace, time.Now().Format("04:05.000000 ")+fmt.Sprintf(format, args...))
}

var orderlyStops atomic.Int64
