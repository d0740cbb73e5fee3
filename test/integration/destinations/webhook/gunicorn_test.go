//go:build webhook

package webhook

import (
	"fmt"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/site"
)

// The receiver only sleeps, so the speed of the machine does not matter.
func TestGunicornGetsWhatItCanHandle(t *testing.T) {
	t.Parallel()
	const each, settle, measure = 1200 * time.Millisecond, time.Minute, 2 * time.Minute
	for _, workers := range []int{1, 4, 32} {
		t.Run(fmt.Sprint(workers), func(t *testing.T) {
			h := newHook(t, site.WAL)
			server, url := h.program("", "python3", "-B", "-m", "gunicorn", "--pythonpath", "testdata", "--workers", fmt.Sprint(workers), "slow:app")
			server.AwaitOutput("Booting worker")
			h.URL = url
			h.SetUp()
			h.backlog(200*workers, "i")
			h.Run().AwaitState("streaming")
			from := time.Now().Add(settle)
			<-time.After(settle + measure)

			var fresh, repeated float64
			seen := map[string]bool{}
			for _, line := range regexp.MustCompile(`handled (\S+) (\S+)`).FindAllStringSubmatch(server.Output(), -1) {
				at, err := strconv.ParseFloat(line[1], 64)
				h.Check(err)
				switch early := int64(at*1000) < from.UnixMilli(); {
				case early:
				case seen[line[2]]:
					repeated++
				default:
					fresh++
				}
				seen[line[2]] = true
			}
			share := fresh / float64(workers*int(measure/each))
			t.Logf("%d workers: %.0f events, %.2f of the capacity, %.0f duplicates", workers, fresh, share, repeated)
			if share < 0.8 || repeated >= 0.05*fresh {
				t.Error("want at least 0.8 of the capacity, and under 5 % duplicates")
			}
		})
	}
}
