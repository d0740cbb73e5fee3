// Package sequences does what people do with walferry, in random order and with random options, on real servers. It knows walferry only
// as a binary. The package model judges the outcome.
package sequences

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var (
	binary      = flag.String("binary", "", "the walferry to test, in place of today's")
	firstSeed   = flag.Uint64("first", 1, "the first seed")
	seeds       = flag.Uint64("seeds", 4, "how many seeds")
	listed      = flag.String("only", "", "run only those of the seeds that are in this list, such as 11,23")
	withStep    = flag.String("with", "", "run only those of the seeds that have a step whose name contains this, such as attach")
	workers     = flag.Uint64("workers", 8, "how many seeds run at once")
	brokerNames = flag.String("brokers", "kafka,kafka,webhook,nats,nats,file", "what a seed chooses from; also webhook-batches, sqs, and rabbitmq if it is installed")
	sourceNames = flag.String("sources", "wal,wal,poll,wal,poll,wal", "the sources that a seed chooses from; poll is any of poll-snapshot, -status, -boolean, -timestamp and -delete")
	migrates    = flag.Bool("migrations", true, "let the sequences rename, alter and replace the tables")
	audits      = flag.Bool("audit", false, "give all seeds the options audit and keep, and not only some")
	repairFlags = flag.Bool("repair-flags", false, "use the flags --repair in place of the command repair, which release 5ef01bc9 lacks")
	onlySteps   = flag.String("steps", "", "run only the steps with these numbers, such as 0,3,4")
	shortenFor  = flag.Duration("shorten", 2*time.Minute, "how long the first sequence that breaks a rule is shortened")
	verbose     = flag.Bool("output", false, "print each sequence with the output of its commands")

	walferry string // the path of the binary under test
	summary  string // the last that is printed
)

func TestMain(m *testing.M) {
	code := site.Main(m)
	fmt.Print(summary)
	os.Exit(code)
}

// results is what the workers have found.
type results struct {
	sync.Mutex
	seeds, violations int
	tally             map[string]int
	shortened         sync.Map // by rule
}

func TestSequences(t *testing.T) {
	walferry = *binary
	if walferry == "" {
		walferry = site.Binary(t)
	}
	plans := make(chan plan, *seeds)
	for i := range *seeds {
		p := newPlan(*firstSeed+i, strings.Split(*brokerNames, ","), strings.Split(*sourceNames, ","), *migrates, *audits)
		p.steps = slices.DeleteFunc(p.steps, func(s step) bool { return !allows(*onlySteps, s.index) })
		if allows(*listed, int(p.seed)) && slices.ContainsFunc(p.steps, func(s step) bool { return strings.Contains(s.verb, *withStep) }) {
			plans <- p
		}
	}
	close(plans)
	brokers := map[string]func(*world) broker{"kafka": kafkaBrokers(t), "nats": natsBrokers(t), "rabbitmq": rabbitBrokers(t), "file": newFile}
	brokers["webhook"], brokers["webhook-batches"] = endpoints(1), endpoints(50)
	brokers["sqs"] = fifoQueues(t)
	sources := pollSources()
	sources["wal"] = newWAL
	all := &results{tally: map[string]int{}}
	var group sync.WaitGroup
	for range min(*workers, *seeds) {
		s := &worker{t: t, brokers: brokers, sources: sources, admin: servers.HeldAddr(t)}
		group.Go(func() {
			for p := range plans {
				all.add(s, p, s.play(p, ""))
			}
		})
	}
	group.Wait()
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(all.tally)) {
		counts = append(counts, fmt.Sprintf("%s: %d", name, all.tally[name]))
	}
	summary = fmt.Sprintf("%s\nsequences: %d seeds, %d violations\n", strings.Join(counts, ", "), all.seeds, all.violations)
}

// TestDefaultSeeds: those of CI are few, and must meet each broker and source, and a catch-up.
func TestDefaultSeeds(t *testing.T) {
	defaults := func(name string) []string { return strings.Split(flag.Lookup(name).DefValue, ",") }
	var got []string
	for seed := range uint64(4) {
		p := newPlan(1+seed, defaults("brokers"), defaults("sources"), true, false)
		source, _, _ := strings.Cut(p.source, "-")
		got = append(got, p.broker, source, p.steps[2].verb)
	}
	for _, want := range []string{"kafka", "nats", "file", "wal", "poll", "backlog"} {
		if !slices.Contains(got, want) {
			t.Errorf("got %v, want %s among them", got, want)
		}
	}
}

// allows reports whether a list of numbers has n, or is empty.
func allows(list string, n int) bool {
	return list == "" || slices.Contains(strings.Split(list, ","), strconv.Itoa(n))
}

func (r *results) add(s *worker, p plan, played *story) {
	r.Lock()
	r.seeds++
	r.violations += len(played.failures)
	for name, n := range played.tally {
		r.tally[name] += n
	}
	r.Unlock()
	if *verbose {
		fmt.Printf("seed %d:\n%s\n", p.seed, strings.Join(played.lines, "\n"))
	}
	for _, f := range played.failures {
		s.t.Fail()
		if _, done := r.shortened.LoadOrStore(f.Rule, true); !done {
			f = s.shorten(p, f)
		}
		var numbers []string
		for _, step := range f.steps {
			numbers = append(numbers, strconv.Itoa(step.index))
		}
		fmt.Printf("seed %d: %s: %s\n%s\n  again: make sequences SEEDS=1 SEQUENCES='-binary=%s -first %d -brokers %s -sources %s -migrations=%t -audit=%t -repair-flags=%t -steps %s -shorten 0 -output'\n\n",
			p.seed, f.Rule, f.Text, strings.Join(f.story, "\n"), *binary, p.seed, p.broker, p.source, *migrates, *audits, *repairFlags, strings.Join(numbers, ","))
	}
}

// shorten leaves out ever smaller runs of steps, as long as the same rule is broken without them.
func (s *worker) shorten(p plan, f failure) failure {
	deadline := time.Now().Add(*shortenFor)
	for size := max(1, len(f.steps)/3); size > 0; size /= 2 {
		for end := len(f.steps) - 1; end > 0 && time.Now().Before(deadline); end = min(end-size, len(f.steps)-1) {
			p.steps = slices.Delete(slices.Clone(f.steps), max(0, end-size), end)
			if shorter := s.play(p, f.Rule).broke(f.Rule); shorter != nil {
				f = *shorter
			}
		}
	}
	return f
}
