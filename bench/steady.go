package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// Steady is one block of steady load on one relay.
type Steady struct {
	Contestant  string  `json:"contestant"`
	Rate        int     `json:"transactions_per_second"` // that are due, with one event each
	Round       int     `json:"round"`
	Seconds     float64 `json:"seconds"`
	Events      int     `json:"events"` // committed in those seconds
	CPU         float64 `json:"cpu_seconds"`
	PostgresCPU float64 `json:"postgres_cpu_seconds"` // see relayMeter
	BrokerCPU   float64 `json:"broker_cpu_seconds"`
	Requests    int64   `json:"requests"` // of the relay to the broker
	Start       float64 `json:"start_ms"` // from the start of the relay to the first record at the consumer
	P50         float64 `json:"p50_ms"`   // 0 without events
	P99         float64 `json:"p99_ms"`
	Late        float64 `json:"writers_late_ms"` // the most that a writer was behind the schedule
	Cores       float64 `json:"cores_busy"`      // see Latency
}

// oldRows is how many delivered rows a table has before a block. Postgres would plan sequential scans for an empty one.
const oldRows = 10_000

// measureSteady measures the blocks in their order. Those of round 0 warm up the broker.
func (h *harness) measureSteady(ctx context.Context, blocks []steadyBlock) {
	for _, b := range blocks {
		if ctx.Err() != nil || h.tools.available(b.contestant) != nil {
			continue
		}
		h.attempt(ctx, b.String(), func() error {
			s, err := h.measureSteadyBlock(ctx, b)
			if err == nil && b.round > 0 {
				h.results.Steady = append(h.results.Steady, s)
				h.say("%s: %s", b, describeSteady(s))
			}
			return err
		})
	}
}

// measureSteadyBlock gives the block its own Postgres and its own topic. An event that does not arrive exactly once is an error.
func (h *harness) measureSteadyBlock(ctx context.Context, b steadyBlock) (_ Steady, err error) {
	backlog := spec{name: steadyLoad, fills: []fill{{"rows", 1, oldRows}}, polled: b.way() == bySnapshot, fsync: true}
	if b.readsWAL() {
		backlog.name = generatedBacklog
	}
	w, err := h.bed.writeBacklog(ctx, backlog)
	if err != nil {
		return Steady{}, err
	}
	defer func() { err = errors.Join(err, w.close(ctx)) }()
	h.runs++
	r := run{name: b.way(), id: fmt.Sprintf("bench_%d_%s", h.runs, steadyLoad), wal: w, round: b.round, out: kafkaOutlet{h.bed.kafka, h.client}}
	if err := r.out.create(ctx, r.id); err != nil {
		return Steady{}, err
	}
	defer func() { err = errors.Join(err, r.out.remove(context.WithoutCancel(ctx), r.id)) }()
	if err := prepareSteady(ctx, b, r); err != nil {
		return Steady{}, err
	}
	cmd, err := h.steadyCommand(ctx, b, r)
	if err != nil {
		return Steady{}, err
	}
	load, err := newLatencyLoad(ctx, w.dsn(), b.load())
	if err != nil {
		return Steady{}, err
	}
	defer func() { err = errors.Join(err, load.close(ctx)) }()
	load.bare = true // on a small machine, the writers would otherwise take the processors from the broker
	load.ownID = b.marks() || b.readsWAL()
	if b.marks() {
		load.table = r.table()
	}
	const maxWait = 100 * time.Millisecond // a shorter one would add the CPU of empty fetches to the broker's
	reader, err := newLatencyReader(kgo.SeedBrokers(r.out.addr()), r.id, load.block.total(), maxWait)
	if err != nil {
		return Steady{}, err
	}
	defer reader.client.Close()
	trial := steadyTrial{block: b, run: r, broker: h.bed.kafka, relay: cmd, load: load, reader: reader}
	if err := trial.runRelay(ctx, filepath.Join(h.bed.dir, r.id+".log")); err != nil {
		return Steady{}, err
	}
	if err := reader.checkNoMore(ctx); err != nil {
		return Steady{}, err
	}
	return trial.result()
}

// prepareSteady turns a backlog into a database whose rows are all delivered.
func prepareSteady(ctx context.Context, b steadyBlock, r run) error {
	statements := []string{"VACUUM ANALYZE outbox", fmt.Sprintf("SELECT pg_drop_replication_slot('%s')", r.wal.base)}
	if b.marks() {
		r.events = oldRows
		if err := r.wal.copyTable(ctx, r, statusTable); err != nil {
			return err
		}
		statements = append(statements, "UPDATE "+r.table()+" SET status = 'sent'", "VACUUM FULL "+r.table(), "VACUUM ANALYZE "+r.table())
	}
	if b.contestant == debezium {
		statements = append(statements, fmt.Sprintf("SELECT pg_create_logical_replication_slot('%s', 'pgoutput')", r.id))
	}
	return execute(ctx, r.wal.dsn(), statements...)
}

// steadyCommand returns the relay. Each build of walferry runs its own `init`.
func (h *harness) steadyCommand(ctx context.Context, b steadyBlock, r run) (*exec.Cmd, error) {
	switch b.way() {
	case debezium:
		return debeziumCommand(ctx, h, r)
	case batchLoop:
		return relayCommand(ctx, h, r)
	}
	if strings.HasSuffix(b.contestant, ofBase) {
		r.name = baseBuild
	}
	binary := h.bed.binary(r.name)
	config, err := h.steadyConfig(ctx, b, r)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(h.bed.dir, r.id+".yaml")
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		return nil, err
	}
	if err := initializeWith(ctx, binary, path, fmt.Sprint("--no-backfill=", !b.marks())); err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, binary, "run", "--config", path)
	h.profile(cmd, fmt.Sprintf("%s-%s-%d", steadyLoad, b.contestant, b.rate), b.round)
	return cmd, nil
}

// steadyConfig returns the configuration of walferry. With the WAL, that is the file of `config new`.
func (h *harness) steadyConfig(ctx context.Context, b steadyBlock, r run) (string, error) {
	if !b.readsWAL() {
		r.name = b.way()
		return r.pollConfig(), nil
	}
	config, err := h.generatedConfig(ctx, r)
	switch b.way() {
	case longLinger:
		config = strings.Replace(config, "\nkafka:\n", "\nkafka:\n  linger: 200ms\n", 1)
	case noLinger:
		config = strings.Replace(config, "\nkafka:\n", "\nkafka:\n  linger: 0s\n", 1)
	case exactlyOnce:
		config += deliverOnce
	}
	return config, err
}

// steadyTrial is a block whose parts are ready.
type steadyTrial struct {
	block  steadyBlock
	run    run
	broker *servers.Broker
	relay  *exec.Cmd
	load   *latencyLoad
	reader *latencyReader

	first, last relayUsage // at the two ends of the measured time
	cores       float64
	started     time.Time // the relay
}

// runRelay starts the relay, and stops it when it has delivered the load.
func (t *steadyTrial) runRelay(ctx context.Context, log string) error {
	meter, err := newRelayMeter(t.run.wal.pg.PID())
	if err != nil {
		return err
	}
	explain, err := logged(t.relay, log)
	if err != nil {
		return err
	}
	over := make(chan struct{})
	t.started = time.Now()
	_, err = measure(ctx, t.relay, func(ctx context.Context) error {
		defer close(over)
		if err := t.awaitPeer(ctx); err != nil {
			return err
		}
		group, ctx := errgroup.WithContext(ctx)
		group.Go(func() error { return t.deliver(ctx) })
		group.Go(func() error { return t.watch(ctx, meter) })
		return group.Wait()
	})
	if t.relay.Process != nil {
		<-over // measure does not wait for the load if the relay ends by itself
	}
	return explain(err)
}

// awaitPeer returns when Debezium reads its slot. On a busy machine, its JVM starts more slowly than the probe would allow.
func (t *steadyTrial) awaitPeer(ctx context.Context) error {
	if t.block.contestant != debezium {
		return nil
	}
	ctx, cancel := context.WithTimeoutCause(ctx, 5*time.Minute, errors.New("it does not read its slot after five minutes"))
	defer cancel()
	return poll(ctx, 200*time.Millisecond, func() (bool, error) { return activePID(ctx, t.run.wal.conn, t.run.id) != 0, nil })
}

// deliver returns when the consumer has all events, and their rows are marked.
func (t *steadyTrial) deliver(ctx context.Context) error {
	if err := runLoad(ctx, t.load, t.reader, nil); err != nil || !t.block.marks() {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, latencyPatience, errors.New("rows stay pending"))
	defer cancel()
	return awaitMarked("status = 'pending'")(ctx, t.run, func() {})
}

// watch reads the meter after the warm-up, which begins with the arrival of the probe, and after the measured time.
func (t *steadyTrial) watch(ctx context.Context, meter relayMeter) (err error) {
	if err := await(ctx, t.reader.any, "the first event"); err != nil {
		return err
	}
	if err := wait(ctx, t.block.warmup); err != nil {
		return err
	}
	if t.first, err = meter.readWithBroker(t.relay.Process.Pid, t.broker); err != nil {
		return err
	}
	if err := busyCores(&t.cores, func() error { return wait(ctx, t.block.measured) }); err != nil {
		return err
	}
	t.last, err = meter.readWithBroker(t.relay.Process.Pid, t.broker)
	return err
}

func (t *steadyTrial) result() (Steady, error) {
	s := Steady{
		Contestant: t.block.contestant, Rate: t.block.rate, Round: t.block.round, Seconds: t.last.at.Sub(t.first.at).Seconds(),
		CPU: t.last.relay - t.first.relay, PostgresCPU: t.last.postgres - t.first.postgres,
		BrokerCPU: t.last.broker - t.first.broker, Requests: t.last.requests - t.first.requests, Start: milliseconds(t.reader.at[0].Sub(t.started)),
		Late: milliseconds(time.Duration(t.load.late.Load())), Cores: t.cores,
	}
	for _, sent := range t.load.sent {
		if sent.After(t.first.at) && sent.Before(t.last.at) {
			s.Events++
		}
	}
	took, err := t.reader.took(t.load.sent, t.load.block.warmup)
	if len(took) > 0 {
		l := summarize(t.load.block, took)
		s.P50 = l.P50
		s.P99 = l.P99
	}
	return s, err
}
