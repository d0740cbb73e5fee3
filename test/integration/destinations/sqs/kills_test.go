package sqs

import (
	"flag"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

var kills = flag.Int("kills", 2, "how often each test with kills ends walferry")

// faults is a script that throttles, fails single entries and loses answers. Each fault has its turn, so that a short run meets all.
type faults struct{ requests, throttled, failedEntries, lostAnswers atomic.Int64 }

func (f *faults) script(r queues.Request) queues.Fault {
	if len(r.Entries) == 0 {
		return queues.Fault{}
	}
	switch f.requests.Add(1) % 20 {
	case 2, 12:
		f.failedEntries.Add(1)
		return queues.Fault{Entries: map[string]string{r.Entries[rand.IntN(len(r.Entries))].ID: "InternalError"}}
	case 4:
		f.lostAnswers.Add(1)
		return queues.Fault{LoseAnswer: true}
	case 6:
		f.throttled.Add(1)
		return queues.Fault{Code: map[string]string{"SendMessageBatch": "RequestThrottled", "PublishBatch": "Throttled"}[r.Action]}
	}
	return queues.Fault{}
}

// runWithKills kills walferry again and again while it publishes, and leaves it running.
func runWithKills(s *site.Site) {
	bridge := s.Run()
	for range *kills {
		site.AwaitMore(bridge)
		<-time.After(rand.N(time.Second)) // anywhere between two checkpoints
		bridge.Kill()
		bridge = s.Run()
	}
	site.AwaitMore(bridge)
}

func TestKillsBeforeAFaultyQueue(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		kind
		source site.Source
	}{{fifoQueue, site.WAL}, {fifoQueue, site.Polling}, {fifoTopic, site.WAL}} {
		source := test.source
		t.Run(source.Name+"-"+test.sink, func(t *testing.T) {
			s := test.newShop(t, source)
			s.Source.Keys.Database = strings.Replace(source.Keys.Database, "poll: {", "poll: {lease: 2s, ", 1) // each kill costs a lease
			var f faults
			s.SetUp()
			s.SetScript(f.script)
			load := s.Load(site.InsertOutbox, 50)
			runWithKills(s.Site)
			load.Stop()
			if !source.Polls {
				s.CaughtUp()
			}
			if proof := load.Prove(s.Payloads); len(proof.Duplicated) > 0 {
				t.Errorf("got %v, want no duplicates", proof)
			}
			t.Logf("%d kills; of %d requests, %d were throttled, %d had a failed entry, and %d lost their answer",
				*kills, f.requests.Load(), f.throttled.Load(), f.failedEntries.Load(), f.lostAnswers.Load())
			if f.throttled.Load() == 0 {
				t.Error("there were too few requests for each fault to occur")
			}
		})
	}
}
