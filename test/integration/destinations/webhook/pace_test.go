//go:build speed

package webhook

import (
	"flag"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/site"
)

// unpaced is a release that begins with all its parallel requests, and does not look at the time of answers.
const unpaced = "5ef01bc9"

var unpacedBinary = flag.String("unpaced", "", "the binary of "+unpaced+"; by default it is built from the Git history")

// unlimited is a receiver that takes any number of parallel requests. It only sleeps, so the speed of the machine hardly matters.
type unlimited struct {
	each    time.Duration
	failing float64 // the share of requests that get 502
	instant int64   // each such request is answered at once, beginning with the first; 0: none
	options string
}

func TestPaceBesideAnUnpacedRelease(t *testing.T) {
	const pairs = 5
	release := buildUnpaced(t)
	for name, r := range map[string]unlimited{
		"steady":           {each: 300 * time.Millisecond},
		"1 in 100 fails":   {each: 300 * time.Millisecond, failing: 0.01},
		"3 in 100 fail":    {each: 300 * time.Millisecond, failing: 0.03},
		"2 in 100 at once": {each: 1300 * time.Millisecond, instant: 50, options: ", timeout: 4s"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var before, now, ratios [pairs]float64
			for i := range pairs {
				t.Run("pair", func(t *testing.T) { // its end drops the slots
					before[i] = r.rate(t, release)
					now[i] = r.rate(t, site.Binary(t))
				})
				ratios[i] = now[i] / before[i]
			}
			slices.Sort(before[:])
			slices.Sort(now[:])
			slices.Sort(ratios[:])
			const median = pairs / 2
			t.Logf("%s: %.0f events/s, %s had %.0f; ratio %.2f (%.2f–%.2f)", name, now[median], unpaced, before[median], ratios[median], ratios[0], ratios[pairs-1])
			if ratios[median] < 0.8 {
				t.Error("want a ratio of at least 0.8")
			}
		})
	}
}

func buildUnpaced(t *testing.T) string {
	if *unpacedBinary != "" {
		return *unpacedBinary
	}
	return site.Release(t, unpaced)
}

// rate returns how many events of a backlog r gets in a second, counted from the first request.
func (r unlimited) rate(t *testing.T, binary string) float64 {
	const measure = 40 * time.Second
	h := hookOf(t, site.WAL)
	h.Binary = binary
	h.Options = r.options
	h.SetUp()
	h.backlog(5000, "i")
	var requests atomic.Int64
	began := make(chan struct{})
	h.SetJudge(func(http.ResponseWriter, *http.Request, []receiver.Event) int {
		n := requests.Add(1)
		if n == 1 {
			close(began)
		}
		if r.instant == 0 || n%r.instant != 1 {
			<-time.After(r.each)
		}
		if rand.Float64() < r.failing {
			return http.StatusBadGateway
		}
		return http.StatusOK
	})
	bridge := h.Run()
	defer bridge.Kill()
	bridge.AwaitState("streaming")
	<-began
	earlier := len(h.Events())
	<-time.After(measure)
	return float64(len(h.Events())-earlier-h.duplicates()) / measure.Seconds()
}
