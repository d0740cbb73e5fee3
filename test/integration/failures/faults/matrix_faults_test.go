//go:build faults

// Package faults is the fault suite and the soak: `make faults`, `make soak`. matrix_table_test.go lists the faults.
package faults

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/world"
)

// The fault matrix: what may break, each with what must come of it. Checkers:
//
//	C1   every committed event arrives
//	C2   nothing else does
//	C3   duplicates are counted, and bounded where a bound is promised
//	C4   first copies of a key are in commit order, and copies only repeat a stretch of the stream
//	C7   topic, key and value are right byte by byte
//	C8   what is confirmed lies behind nothing that is not in Kafka
//	C9   it goes on within a bound
//	C10  ids, positions and bytes are those of an independent reader of the WAL
//	RSS  peak memory of the process is bounded
//
// C1 to C4 and C7 compare the topics with the writers' ledger (audit), C10 with truth.

// matrixGroup is a part of the matrix that can run as a job of its own.
type matrixGroup struct {
	name string
	rows []matrixRow
}

// matrixRow is one row of the matrix.
type matrixRow struct {
	number   int
	name     string // subject/fault
	title    string
	checkers string
	run      func(*faultRun)
}

// deliveries are those that the matrix is run with.
var deliveries = []string{world.AtLeastOnce, world.ExactlyOnce}

// lastWords is printed after all that the package testing prints.
var lastWords string

func TestMain(m *testing.M) {
	code := world.Main(m)
	fmt.Print(lastWords)
	os.Exit(code)
}

// faultRun is one run of a row.
type faultRun struct {
	*testing.T
	env        *faultEnv
	random     *rand.Rand // from load on
	events     int        // that were delivered
	duplicates int
	recoveries []time.Duration // from the fault until all that was written before it was confirmed
	notes      []string
}

// faultEnv are servers that rows use one after another.
type faultEnv struct {
	t       *testing.T
	cluster *servers.Cluster
}

// TestFaults runs the matrix with each delivery, or the rows that GROUP, FAULT and ROW choose with the delivery that
// DELIVERY names.
func TestFaults(t *testing.T) {
	if os.Getenv("FAULT") == "list" {
		fmt.Print(listOfFaults(matrix()))
		return
	}
	rows, err := choose(os.Getenv("GROUP"), os.Getenv("FAULT")+","+os.Getenv("ROW"))
	if err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	env := &faultEnv{t: t}
	passed, failed, all := 0, 0, &faultRun{}
	var summary strings.Builder
	for _, row := range rows {
		for _, delivery := range deliveries {
			if cmp.Or(os.Getenv("DELIVERY"), delivery) != delivery {
				continue
			}
			f, start := &faultRun{env: env}, time.Now()
			verdict := "FAILED"
			if t.Run(row.name+"/"+delivery, func(t *testing.T) { f.T = t; f.run(row.run, delivery) }) {
				verdict = "passed"
				passed++
			} else {
				failed++
			}
			seconds := time.Since(start).Seconds()
			all.events, all.duplicates, all.recoveries = all.events+f.events, all.duplicates+f.duplicates, append(all.recoveries, f.recoveries...)
			fmt.Printf("row %2d  %-32s  %-13s  %-70s %-22s %s %6.1fs  %s\n", row.number, row.name, delivery, row.title, row.checkers, verdict, seconds, f)
			fmt.Fprintf(&summary, "row %2d  %-32s  %-13s  %s %6.1fs\n", row.number, row.name, delivery, verdict, seconds)
		}
	}
	if passed+failed == 0 {
		t.Fatalf("DELIVERY is %q, want one of %v", os.Getenv("DELIVERY"), deliveries)
	}
	fmt.Fprintf(&summary, "all rows: %s\n", all)
	fmt.Fprintf(&summary, "faults: %d passed, %d failed (%s)\n", passed, failed, time.Since(began).Round(time.Second))
	lastWords = summary.String()
}

// run runs a row with one delivery.
func (f *faultRun) run(row func(*faultRun), delivery string) {
	world.DefaultDelivery = delivery
	row(f)
	if f.exactlyOnce() && f.duplicates > 0 {
		f.Errorf("%d duplicates, want none", f.duplicates)
	}
}

// exactlyOnce reports whether nothing may come twice.
func (f *faultRun) exactlyOnce() bool { return world.DefaultDelivery == world.ExactlyOnce }

func (f *faultRun) String() string {
	var parts []string
	if f.events > 0 {
		parts = append(parts, fmt.Sprintf("events=%d duplicates=%d", f.events, f.duplicates))
	}
	if n := len(f.recoveries); n > 0 {
		slices.Sort(f.recoveries)
		parts = append(parts, fmt.Sprintf("recovery median/max %s/%s of %d", short(f.recoveries[n/2]), short(f.recoveries[n-1]), n))
	}
	return strings.Join(append(parts, f.notes...), "  ")
}

func short(d time.Duration) string { return fmt.Sprintf("%.1fs", d.Seconds()) }

// note adds something measured to the row's line.
func (f *faultRun) note(format string, args ...any) {
	f.notes = append(f.notes, fmt.Sprintf(format, args...))
}

// within fails the row when something took longer than its bound.
func (f *faultRun) within(what string, took, limit time.Duration) {
	f.Helper()
	if took > limit {
		f.Errorf("%s took %s, want at most %s", what, took.Round(time.Millisecond), limit)
	}
}

// load starts the writers, behind a second slot for the independent reader.
func (f *faultRun) load(w *world.World) *world.Load {
	f.Helper()
	watchWAL(f.T, w)
	if f.random == nil {
		f.random = world.NewSeed(f.T)
	}
	return w.StartLoad(f.random)
}

// verify stops the writers, waits until the bridge has caught up, and runs every checker. It returns the number of
// duplicates.
func (f *faultRun) verify(l *world.Load) int {
	f.Helper()
	return f.verifyBut(l, "").Duplicates()
}

// verifyBut is verify without the events of one type, which are not the ledger's.
func (f *faultRun) verifyBut(l *world.Load, kind string) *world.Audit {
	f.Helper()
	l.Ignore = l.W.Prefix + "." + kind
	seen := map[string]delivery{}
	a := l.Inspect(func(r *kgo.Record) {
		id := world.Header(r, "id")
		if event, err := world.ParseRef(id); err == nil && l.Ledger.Of(event) == world.Undone {
			return // no WAL holds it any more
		}
		if seen[id].position == "" {
			seen[id] = deliveryOf(r)
		}
	})
	compareWithWAL(l.W, seen)
	f.events += len(a.First)
	f.duplicates += a.Duplicates()
	return a
}

// recovered waits until everything up to an LSN is confirmed, and notes how long after the fault.
func (f *faultRun) recovered(w *world.World, fault time.Time, target event.LSN) time.Duration {
	f.Helper()
	world.Await(f.T, "recovery", func() error {
		if confirmed := w.Postgres().Confirmed(); confirmed < target {
			return fmt.Errorf("%s of %s is confirmed", confirmed, target)
		}
		return nil
	})
	took := time.Since(fault)
	f.recoveries = append(f.recoveries, took)
	return took
}

// threeBrokers returns a cluster in which two of three replicas must have a record. Rows leave it whole.
func (f *faultRun) threeBrokers() *servers.Cluster {
	f.Helper()
	if f.env.cluster == nil {
		cluster, err := servers.KafkaCluster(context.Background(), 3, servers.KafkaOptions{
			Properties: map[string]string{"min.insync.replicas": "2"},
		})
		if err != nil {
			f.Fatal(err)
		}
		f.env.cluster = cluster
		f.env.t.Cleanup(func() { _ = cluster.Close() })
	}
	f.Cleanup(func() {
		if f.Failed() {
			for _, b := range f.env.cluster.Brokers {
				f.Logf("log of Kafka node %d:\n%s", b.ID(), b.Log())
			}
		}
	})
	return f.env.cluster
}

// senderTimeout makes the walsender give up on a silent bridge that early.
func senderTimeout(cfg *config.Config, timeout time.Duration) {
	cfg.Databases[0].DSN += config.Secret(fmt.Sprintf("&options=-c%%20wal_sender_timeout%%3D%d", timeout.Milliseconds()))
}
