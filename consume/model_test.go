package consume

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/consume/internal/engine"
	"github.com/walferry/walferry/consume/subscribe"
)

var (
	schedules = flag.Int("seeds", 1000, "how many schedules TestModel runs")
	first     = flag.Uint64("first", 1, "the first seed of TestModel; 0: one that depends on the time")
)

// TestModel runs the engine in fake time against a group that a random schedule moves, stops and kills. The model knows for each record
// whether a handler has finished it, and checks each start of a handler and each commit against that.
func TestModel(t *testing.T) {
	start := cmp.Or(*first, uint64(time.Now().Unix()))
	for seed := start; seed < start+uint64(*schedules); seed++ {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, seed)
			w.run()
			if t.Failed() {
				t.Fatalf("repeat with: go test -run TestModel -first %d -seeds 1", seed)
			}
		})
	}
}

type world struct {
	t      *testing.T
	seed   uint64
	random *rand.Rand // of the schedule; handlers have their own
	cfg    Config

	mu         sync.Mutex
	logs       map[place][]*kgo.Record
	handled    map[place]map[int64]int // by offset: how often a handler has returned nil
	tries      map[place]map[int64]int
	faults     map[place]map[int64]int // how often it has failed alone outside of an outage, or was alone in a crash
	outageEnds time.Time
	busy       map[string]bool // partition and key: a handler runs
	commits    map[place]mark
	crashed    bool
	limit      int // of metadata
}

// member is a process with an engine.
type member struct {
	w      *world
	engine *assignments
	dead   bool // killed: what it still does has no effect
	at     map[place]int64
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{
		t: t, seed: seed, random: rand.New(rand.NewPCG(seed, 0)), logs: map[place][]*kgo.Record{}, handled: map[place]map[int64]int{},
		tries: map[place]map[int64]int{}, faults: map[place]map[int64]int{}, busy: map[string]bool{}, commits: map[place]mark{},
	}
	w.cfg = Config{
		MaxRecords: 1 + w.random.IntN(60), MaxBytes: 200 + w.random.IntN(2000), Concurrency: 1 + w.random.IntN(12),
		MinBackoff: time.Millisecond, MaxBackoff: time.Duration(1+w.random.IntN(100)) * time.Millisecond,
		Group: "g", Topics: []string{"t"}, DeadLetters: "dead", Attempts: w.random.IntN(4), Log: slog.New(slog.DiscardHandler),
	}
	w.limit = metadataLimit
	if seed%2 == 0 {
		w.limit = 60 + w.random.IntN(200)
	}
	keys := 1 + w.random.IntN(12)
	for partition := range int32(1 + w.random.IntN(3)) {
		at, offset := place{"t", partition}, int64(w.random.IntN(3))
		w.handled[at], w.tries[at], w.commits[at] = map[int64]int{}, map[int64]int{}, mark{offset: -1}
		w.faults[at] = map[int64]int{}
		for range w.random.IntN(80) {
			r := &kgo.Record{Topic: at.topic, Partition: partition, Offset: offset, Value: bytes.Repeat([]byte("v"), w.random.IntN(50))}
			r.Headers = []kgo.RecordHeader{{Key: "id", Value: fmt.Append(nil, offset)}}
			if k := w.random.IntN(keys + 1); k > 0 {
				r.Key = fmt.Append(nil, "key ", k)
			}
			w.logs[at] = append(w.logs[at], r)
			offset += 1 + int64(w.random.IntN(4)/3*w.random.IntN(5)) // compaction and transactions leave gaps
		}
	}
	return w
}

func (w *world) start() *member {
	m := &member{w: w, at: map[place]int64{}}
	c, err := New(w.cfg, func(ctx context.Context, r *kgo.Record) error { return m.handle(ctx, []*kgo.Record{r}) })
	if w.seed%3 == 0 {
		cfg := w.cfg
		cfg.BatchSize = 2 + int(w.seed%29)
		c, err = NewBatch(cfg, m.handle)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	m.engine, c.send = c.assigned, m.bury
	return m
}

// intact fails unless r has the bytes of the log.
func (w *world) intact(at place, offset int64, r *kgo.Record) {
	want := w.logs[at][slices.IndexFunc(w.logs[at], func(r *kgo.Record) bool { return r.Offset == offset })]
	if !bytes.Equal(r.Key, want.Key) || !bytes.Equal(r.Value, want.Value) || header(r, "id") != header(want, "id") {
		w.t.Errorf("%v: offset %d is not as it was fetched", at, offset)
	}
}

// bury is the dead-letter topic. A record may arrive only after all of its attempts.
func (m *member) bury(_ context.Context, letter *kgo.Record, answer func(*kgo.Record, error)) {
	w, r := m.w, original(letter)
	at := place{r.Topic, r.Partition}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.tries[at][r.Offset]++; m.dead || w.tries[at][r.Offset]%3 == 0 {
		answer(letter, errors.New("refused"))
		return
	}
	w.intact(at, r.Offset, r)
	if w.faults[at][r.Offset] < w.cfg.Attempts {
		w.t.Errorf("%v: offset %d is a dead letter after %d faults of its own, want %d", at, r.Offset, w.faults[at][r.Offset], w.cfg.Attempts)
	}
	w.handled[at][r.Offset]++
	answer(letter, nil)
}

// enter checks that records may begin, and returns their offsets and the names of their keys.
func (m *member) enter(at place, records []*kgo.Record) (offsets []int64, names []string) {
	w := m.w
	for _, r := range records {
		w.intact(at, r.Offset, r)
		offsets = append(offsets, r.Offset)
		if m.dead || r.Key == nil {
			continue
		}
		name := fmt.Sprint(r.Partition, string(r.Key))
		if w.busy[name] && !slices.Contains(names, name) {
			w.t.Errorf("two handlers of %s at the same time", name)
		}
		w.busy[name], names = true, append(names, name)
		for _, earlier := range w.logs[at] {
			if earlier.Offset < r.Offset && bytes.Equal(earlier.Key, r.Key) && w.handled[at][earlier.Offset] == 0 && !slices.Contains(offsets, earlier.Offset) {
				w.t.Errorf("%s: offset %d begins before %d is finished", name, r.Offset, earlier.Offset)
			}
		}
	}
	return offsets, names
}

// handle is a handler that ruins its records. It is slow, fails, exits or meets an outage, as the seed says.
func (m *member) handle(ctx context.Context, records []*kgo.Record) error {
	r := records[0]
	w, at := m.w, place{r.Topic, r.Partition}
	w.mu.Lock()
	w.tries[at][r.Offset]++
	fate := rand.New(rand.NewPCG(w.seed, uint64(r.Offset)<<16+uint64(r.Partition)<<8+uint64(w.tries[at][r.Offset]))).IntN(100)
	offsets, names := m.enter(at, records)
	w.mu.Unlock()
	for _, r := range records {
		clear(r.Key)
		clear(r.Value)
		clear(r.Headers[0].Value)
		*r = kgo.Record{Value: make([]byte, fate)}
	}
	engine.Wait(ctx, time.Duration(fate*fate/100)*time.Millisecond)
	w.mu.Lock()
	defer w.mu.Unlock()
	if m.dead {
		return context.Cause(ctx)
	}
	for _, name := range names {
		delete(w.busy, name)
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case time.Now().Before(w.outageEnds):
		return subscribe.Unavailable(errors.New("away"))
	case fate%5 == 0:
		if len(offsets) == 1 {
			w.faults[at][offsets[0]]++
		}
		if fate%25 == 0 {
			runtime.Goexit()
		}
		return errors.New("failed")
	}
	for _, offset := range offsets {
		w.handled[at][offset]++
	}
	return nil
}

// assign and the methods after it do what a Consumer does.
func (m *member) assign(at place) {
	c := m.w.commits[at]
	m.engine.assign(m.w.t.Context(), at, c)
	if c.offset < 0 {
		m.engine.begin(at, 0)
	}
	m.at[at] = c.offset
}

func (m *member) poll() {
	full := m.engine.full()
	for at, from := range m.at {
		if full[at] {
			continue
		}
		var records []*kgo.Record
		for _, r := range m.w.logs[at] {
			if r.Offset >= from && len(records) < 20 {
				records = append(records, clone(r)) // each fetch has records of its own
				m.at[at] = r.Offset + 1
			}
		}
		m.engine.receive(at, records)
	}
}

func (m *member) commit(all []place) {
	w := m.w
	for at, c := range m.engine.commits(all, w.limit) {
		w.mu.Lock()
		said := c.progress()
		open := map[int64]bool{}
		for _, offset := range said.Open {
			open[offset] = true
		}
		for _, r := range w.logs[at] {
			if r.Offset < said.Until && !open[r.Offset] && w.handled[at][r.Offset] == 0 {
				w.t.Errorf("%v: a commit of %d, with all up to %d except %v, covers %d, which is not finished", at, c.offset, said.Until, said.Open, r.Offset)
			}
		}
		if c.offset < w.commits[at].offset {
			w.t.Errorf("%v: a commit goes from %d back to %d", at, w.commits[at].offset, c.offset)
		}
		if len(c.metadata) > w.limit {
			w.t.Errorf("metadata of %d bytes, limit %d", len(c.metadata), w.limit)
		}
		w.commits[at] = c
		w.mu.Unlock()
		m.engine.committed(at, c)
	}
}

func (m *member) release(all []place, patience time.Duration) {
	if n := m.engine.stop(all, subscribe.ErrRevoked, patience); n > 0 {
		m.w.t.Errorf("%d handlers are still running", n)
	}
	m.commit(all)
	m.engine.forget(all)
	for _, at := range all {
		delete(m.at, at)
		if m.w.commits[at].offset < 0 {
			m.w.t.Errorf("%v: the group does not know where it stands after an assignment", at)
		}
	}
}

func (m *member) crash() {
	w := m.w
	w.mu.Lock()
	m.dead, w.crashed = true, true
	clear(w.busy) // there is one member at a time for each partition, see run
	for at, c := range w.commits {
		var crashes, alone int64
		_, note := c.decode()
		if _, err := fmt.Sscanf(note, "%d,%d,", &crashes, &alone); err == nil {
			w.faults[at][alone]++
		}
	}
	w.mu.Unlock()
	m.engine.stop(m.engine.places(), subscribe.ErrRevoked, 0)
}

// run moves all partitions at once from member to member: only the order of events within a partition matters.
func (w *world) run() {
	all := []place{}
	for at := range w.handled {
		all = append(all, at)
	}
	m := w.start()
	for range w.random.IntN(8) {
		for _, at := range all {
			m.assign(at)
		}
		for range w.random.IntN(12) {
			if w.random.IntN(15) == 0 {
				w.mu.Lock()
				w.outageEnds = time.Now().Add(time.Duration(w.random.IntN(500)) * time.Millisecond)
				w.mu.Unlock()
			}
			m.poll()
			<-time.After(time.Duration(w.random.IntN(60)) * time.Millisecond)
			if w.random.IntN(3) == 0 {
				m.commit(all)
			}
		}
		switch w.random.IntN(6) {
		case 0:
			m.crash()
			m = w.start()
		case 1:
			m.release(all, 0)
		default:
			m.release(all, time.Duration(w.random.IntN(200))*time.Millisecond)
		}
	}
	for _, at := range all {
		m.assign(at)
	}
	for i := 0; i < 2000 && !m.done(); i++ {
		m.poll()
		<-time.After(20 * time.Millisecond)
	}
	for _, s := range m.engine.status() {
		if s.Unfinished != 0 || s.Waiting != 0 || s.Paused || s.Blocking != nil {
			w.t.Errorf("all is finished, but the status is %+v", s)
		}
	}
	if err := m.engine.consumer.engine.Leftovers(); err != nil {
		w.t.Errorf("all is finished, but %v", err)
	}
	m.release(all, time.Second)
	for at, log := range w.logs {
		for _, r := range log {
			if n := w.handled[at][r.Offset]; n == 0 {
				w.t.Errorf("%v: offset %d is lost", at, r.Offset)
			} else if n > 1 && !w.crashed && w.limit == metadataLimit {
				w.t.Errorf("%v: offset %d was handled %d times without a crash", at, r.Offset, n)
			}
		}
		if end := log[len(log)-1].Offset + 1; w.commits[at].offset != end {
			w.t.Errorf("%v: committed %d of %d", at, w.commits[at].offset, end)
		}
	}
}

// done says whether the member has received and finished everything.
func (m *member) done() bool {
	for _, s := range m.engine.status() {
		log := m.w.logs[place{s.Topic, s.Partition}]
		if s.Unfinished > 0 || len(log) > 0 && m.at[place{s.Topic, s.Partition}] <= log[len(log)-1].Offset {
			return false
		}
	}
	return true
}
