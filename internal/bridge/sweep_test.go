package bridge

import (
	"bytes"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// The sweep answers a streaming bridge with each error code of Postgres and of Kafka, at each place.
var (
	sweepCases = flag.Int("sweep", 150, "how many cases of the sweep run; 0 is all")
	sweepSeed  = flag.Uint64("sweep-seed", 1, "chooses the cases of the sweep")
)

// sweepCase is an error at a place.
type sweepCase struct {
	code, place string
	exactlyOnce bool
	// lasting is what 0.9.0 did if the error had no end: "runs", "halts", or its exit code.
	lasting string
}

func (c sweepCase) String() string {
	delivery := "at_least_once"
	if c.exactlyOnce {
		delivery = "exactly_once"
	}
	return c.place + "/" + c.code + "/" + delivery
}

// readSweep returns the cases of testdata/sweep.txt, which describes its format.
func readSweep(t *testing.T) (cases []sweepCase) {
	t.Helper()
	text, err := os.ReadFile("testdata/sweep.txt")
	if err != nil {
		t.Fatal(err)
	}
	var places []string
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(line)
		switch {
		case len(words) == 0, words[0] == "#":
		case words[0] == "code":
			places = words[1:]
		default:
			for i, place := range places {
				if words[i+1] == "-" {
					continue
				}
				first, second, differs := strings.Cut(words[i+1], ",")
				if !differs {
					second = first
				}
				cases = append(cases, sweepCase{words[0], place, false, first}, sweepCase{words[0], place, true, second})
			}
		}
	}
	return cases
}

func sweep(t *testing.T, test func(*testing.T, sweepCase)) {
	t.Helper()
	cases := readSweep(t)
	if *sweepCases > 0 {
		random := rand.New(rand.NewPCG(*sweepSeed, 0))
		random.Shuffle(len(cases), func(i, j int) { cases[i], cases[j] = cases[j], cases[i] })
		cases = cases[:min(*sweepCases, len(cases))]
	}
	for _, c := range cases {
		t.Run(c.String(), func(t *testing.T) {
			t.Parallel()
			bubble(t, func(t *testing.T) { test(t, c) })
		})
	}
}

// refusingRig has a bridge that waits for decisions, and a Postgres that can refuse steps.
type refusingRig struct {
	*rig
	refuse atomic.Pointer[func(walsender.Step, []byte) string]
}

func newRefusingRig(t *testing.T, exactlyOnce bool) *refusingRig {
	t.Helper()
	r := &refusingRig{}
	r.rig = newRig(t, time.Minute, func(c *walsender.Config, _ *config.Config) {
		c.Refuse = func(step walsender.Step, data []byte) string {
			if refuse := r.refuse.Load(); refuse != nil {
				return (*refuse)(step, data)
			}
			return ""
		}
	})
	r.options.Checkpoint = config.Checkpoint{Topic: checkpointTopic, Interval: time.Second}
	r.options.AdoptSlot = true
	r.options.AwaitDecisions = true
	r.options.ExactlyOnce = exactlyOnce
	r.bridge = r.newBridge(r.options)
	return r
}

// startStreaming starts the bridge, and lets it publish event 0.
func (r *refusingRig) startStreaming() {
	r.start()
	r.commit(outboxRow(0))
	sleep(3 * time.Second)
}

const forever = -1

// refuseAt makes Postgres answer with a code where matches is true, for so many times. It returns the number of refusals so far.
func (r *refusingRig) refuseAt(code string, times int64, matches func(walsender.Step, []byte) bool) (refusals func() int) {
	var refused atomic.Int64
	r.refuse.Store(new(func(step walsender.Step, data []byte) string {
		if !matches(step, data) || refused.Load() == times {
			return ""
		}
		refused.Add(1)
		return code
	}))
	return func() int { return int(refused.Load()) }
}

func atStep(want walsender.Step) func(walsender.Step, []byte) bool {
	return func(step walsender.Step, _ []byte) bool { return step == want }
}

func atRow(n int) func(walsender.Step, []byte) bool {
	return func(_ walsender.Step, data []byte) bool { return bytes.Contains(data, fmt.Appendf(nil, "id-%d", n)) }
}

func atBegin(c walsender.Committed) func(walsender.Step, []byte) bool {
	begin := binary.BigEndian.AppendUint64([]byte{'B'}, uint64(c.CommitLSN))
	return func(_ walsender.Step, data []byte) bool { return bytes.HasPrefix(data, begin) }
}

// fail commits the events 1 to 4 in two transactions, and lets the error of c come between them and their confirmation.
func (r *refusingRig) fail(c sweepCase, times int) (refusals func() int) {
	r.pg.Hold(0)
	defer r.pg.Release()
	r.commit(outboxRow(1))
	second := r.commit(outboxRow(2), outboxRow(3), outboxRow(4))
	steps := map[string]walsender.Step{"login": walsender.SQLLogin, "walsender": walsender.ReplicationLogin, "start": walsender.StartReplication}
	if step, opens := steps[c.place]; opens {
		defer r.pg.Holder().Terminate()
		return r.refuseAt(c.code, int64(times), atStep(step))
	}
	switch c.place {
	case "between":
		return r.refuseAt(c.code, int64(times), atBegin(second))
	case "inside":
		return r.refuseAt(c.code, int64(times), atRow(3))
	}
	number, _ := strconv.Atoi(c.code)
	fault := kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: checkpointTopic, Err: kerr.TypedErrorForCode(int16(number)), Count: times}
	if c.place == "commit" {
		fault.Keys = []kmsg.Key{kmsg.EndTxn}
		fault.Topic = ""
	}
	return r.kafka.Fault(fault).Hits
}

// outcome returns "runs", "halts", or the exit code.
func (r *rig) outcome() string {
	select {
	case err := <-r.ended:
		r.ended <- err
		return strconv.Itoa(classOf(err).ExitCode())
	default:
	}
	if r.bridge.Status().State.Halted() {
		return "halts"
	}
	return "runs"
}

// mustHaveAll fails unless the events from 0 to last have arrived in order. With exactly-once, each must have come once.
func (r *rig) mustHaveAll(last int) {
	r.t.Helper()
	if r.options.ExactlyOnce {
		r.mustHaveOnce(last + 1)
		return
	}
	var firsts []string
	for _, p := range r.positions(kgo.FetchIsolationLevel(kgo.ReadCommitted())) {
		if !slices.Contains(firsts, p.id) {
			firsts = append(firsts, p.id)
		}
	}
	if !slices.Equal(firsts, ids(0, last)) {
		r.t.Errorf("delivered %v, want the events up to %d", firsts, last)
	}
}

func TestOneErrorOfAServerNeedsNobody(t *testing.T) {
	sweep(t, func(t *testing.T, c sweepCase) {
		r := newRefusingRig(t, c.exactlyOnce)
		r.startStreaming()
		refusals := r.fail(c, 1)
		sleep(8 * time.Second)
		last := r.commit(outboxRow(5))
		sleep(4 * time.Second)
		if got := r.outcome(); got != "runs" || refusals() != 1 || r.pg.Confirmed() < last.EndLSN {
			t.Errorf("after %d errors: %s, confirmed %s of %s\n%s", refusals(), got, r.pg.Confirmed(), last.EndLSN, r.log)
		}
		if n := r.poisoned().Note; n != nil {
			t.Errorf("a halt is noted: %+v", n)
		}
		_ = r.finish()
		r.mustHaveAll(5)
	})
}

func TestALastingErrorEndsAsBefore(t *testing.T) {
	sweep(t, func(t *testing.T, c sweepCase) {
		r := newRefusingRig(t, c.exactlyOnce)
		r.startStreaming()
		r.fail(c, forever)
		sleep(15 * time.Second)
		if got := r.outcome(); got != c.lasting {
			t.Errorf("%s, want %s\n%s", got, c.lasting, r.log)
		}
		if r.pg.Confirmed() >= r.pg.WALEnd() {
			t.Errorf("%s is confirmed, past the error", r.pg.Confirmed())
		}
		_ = r.finish()
	})
}
