//go:build memory

package poison

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/world"
)

var (
	fewLetters   = flag.Int("letters", 20_000, "the smaller number of dead letters; the larger is ten times that")
	memoryRounds = flag.Int("rounds", 1, "how often both sizes are measured, in turn")
)

// peaks has the peak resident memory of each command, in MB, for each round.
type peaks map[string][]float64

// summary returns the median of a command, and a text that also has the range.
func (p peaks) summary(name string) (median float64, text string) {
	all := slices.Sorted(slices.Values(p[name]))
	median = all[len(all)/2]
	return median, fmt.Sprintf("%.0f (%.0f-%.0f)", median, all[0], all[len(all)-1])
}

// TestMemoryWithDeadLetters is the benchmark of `make test-all PART=sizes RUN=Memory`.
func TestMemoryWithDeadLetters(t *testing.T) {
	const target = 1.5
	sizes, measured := []int{*fewLetters, 10 * *fewLetters}, []peaks{{}, {}}
	for range *memoryRounds {
		for i, n := range sizes {
			if !t.Run(fmt.Sprint(n), func(t *testing.T) { measured[i].measure(t, n) }) {
				return
			}
		}
	}
	fmt.Printf("%-34s %16d %16d  ratio\n", "peak MB, median (range); letters:", sizes[0], sizes[1])
	highest := 0.0
	for _, name := range slices.Sorted(maps.Keys(measured[0])) {
		few, fewText := measured[0].summary(name)
		many, manyText := measured[1].summary(name)
		highest = max(highest, many/few)
		fmt.Printf("%-34s %16s %16s  %5.2f\n", name, fewText, manyText, many/few)
	}
	fmt.Printf("memory: highest ratio %.2f, target at most %.1f\n", highest, target)
	if highest > target {
		t.Fail()
	}
}

// measure runs each command with n open dead letters, ten for each key, and again after all are closed.
func (p peaks) measure(t *testing.T, n int) {
	w := world.Bare(t, world.Newest(t), "", nil)
	configure := func(options string) string {
		return w.WithSources("outbox: [{table: outbox, topic: '@.{aggregatetype}', on_poison: dead_letter, "+options+"}]", "")
	}
	corrected := configure("park_keys: false") // so that the command retries, and not a bridge
	parking := map[string]string{"open": configure("park_keys: true, allowed_topics: ['@.order']"), "closed": configure("park_keys: true")}
	w.Setup()
	for from := 0; from < n; from += 1000 {
		w.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
			SELECT 'forbidden', i / 10, 'T', to_json((SELECT string_agg(md5((i * 31 + j)::text), '') FROM generate_series(1, 31) j))
			FROM generate_series($1::int + 1, $2::int) i`, from, min(n, from+1000))
	}
	world.Walferry(t, "run", "--until-lsn", w.Postgres().WALEnd(), "-c",
		configure("allowed_topics: ['@.order']")).Exit(0) // park_keys would wait for Kafka at each key
	ofConsumers := writeConsumerLetters(w, n, n/10)

	open := n
	for _, state := range []string{"open", "closed"} {
		path := parking[state]
		// prints proves that the command has done its work.
		peak := func(name, prints string, args ...string) *world.Command {
			began := time.Now()
			c := world.Walferry(t, append(strings.Fields(name), args...)...)
			p[name+", "+state] = append(p[name+", "+state], float64(c.PeakRSS())/1e6)
			fmt.Printf("%d %s letters: %s took %.1f s\n", n, state, name, time.Since(began).Seconds())
			if !strings.Contains(c.Stdout()+c.Stderr(), prints) {
				t.Fatalf("%s with %s letters does not print %q", name, state, prints)
			}
			return c
		}
		peak("dlq list", fmt.Sprintf(": %d\n", open), "-c", path).Exit(0)
		w.Insert("healthy", "1")
		peak("run", `"events":1,`, "--until-lsn", w.Postgres().WALEnd(), "-c", path).Exit(0)

		run := world.Walferry(t, "run", "-c", path)
		run.AwaitStreaming()
		peak("reconcile --memory 1MiB", `"rows": `+w.Query("SELECT count(*)::text FROM outbox")+",", "--json", "-c", path) // with any verdict
		run.Terminate()

		w.Postgres().DropSlot(w.Prefix)
		w.Insert("healthy", "1")
		peak("recover", "", "-c", path).Exit(0)
		peak("dlq replay", fmt.Sprintf(": %d sent", open), ofConsumers, "--group", w.Prefix, "-c", path).Exit(0)
		peak("dlq retry", fmt.Sprintf(": %d published", open), "-c", corrected).Exit(0)
		open = 0
	}
}
