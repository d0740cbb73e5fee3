package poison

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/world"
)

func TestEveryCommandKeepsAKeyParked(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, world.Parking, world.SmallRecords)
	d.Stream()
	d.Do(0, "checkpoint save start")
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'k', 2")
	d.Stream()
	d.Do(0, "replay --in-place --from start")
	d.LoseTheSlot()
	d.Write("a", "3, 'k', 3")
	d.Do(0, "replay --in-place --from-table")
	d.Do(0, "recover", "published 0 rows", "for a dead letter with") // row 2 counts only if the checkpoint has an older snapshot
	d.LateTenant("4, 'k', 4")
	d.Write("a", "5, 'k', 5") // it is parked before 4 is
	d.Do(68, "reconcile --repair", "1 row is an open dead letter, and 4 more are parked")
	d.MustHave("")
	d.Configure(world.Parking, "")
	d.Stream()
	d.Do(0, "dlq retry", "5 published")
	d.Write("a", "6, 'k', 6")
	d.Do(0, "reconcile")
	d.MustHave("BBB 2 3 4 5 6")
	if r := d.Records()[2]; world.Header(r, event.HeaderPosition) != "" || world.Header(r, event.HeaderSource) != event.SourceTable {
		t.Errorf("a row that was parked from its table has the headers %s", r.Headers)
	}
}

// The slot sends an event again that is older than the row of which recover has made a dead letter.
func TestNoEventIsParkedBehindALaterOne(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, world.Parking, world.SmallRecords)
	d.Write("a", "1, 'k', 1")
	d.Unpublished("2, 'k', " + world.TooBig)
	d.Do(0, "recover")
	d.Write("a", "3, 'k', 3")
	d.Configure(world.Parking, "")
	d.Stream()
	d.Do(0, "dlq retry")
	d.MustHave("1 1 BBB 3")
}

func TestNoReplayPublishesADiscardedLetter(t *testing.T) {
	d := world.NewDesk(t, world.Parking, world.SmallRecords)
	d.Stream()
	d.Do(0, "checkpoint save start")
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'k', 2")
	d.Stream()
	d.Configure(world.Parking, "")
	d.Stream()
	d.Do(1, "dlq retry --discard "+strings.TrimSuffix(d.FirstLetter(), "0")+"7", "no open dead letter has the position")
	d.MustHave("")
	for range 2 { // a command that was interrupted can be run again
		d.Do(0, "dlq retry --discard "+d.FirstLetter())
	}
	d.Do(0, "replay --in-place --from start", "discarded")
	d.Do(0, "replay --in-place --from-table", "discarded")
	d.MustHave("2 2 2")
}

// The key was not parked when its first event became a dead letter.
func TestReconcileSaysThatARetryWasLate(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, "on_poison: dead_letter", world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'k', 2")
	d.Stream()
	d.Configure("on_poison: dead_letter", "")
	d.Stream()
	d.Do(0, "dlq retry", "will follow any newer events of its key")
	d.Do(0, "reconcile", "1 event first arrived after a later one")
	d.Configure(world.Parking, "")
	d.Stream()
	d.Do(68, "reconcile --json", `"out_of_order": 1`)
}

func TestAKeyStaysParkedWhenAColumnIsAdded(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, world.Parking, world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'k', 2")
	d.Stream()
	d.Configure(world.Parking+", headers: {tenant: tenant}", "")
	d.Exec("ALTER TABLE a.outbox ADD tenant text; ALTER TABLE b.outbox ADD tenant text")
	d.Write("a", "3, 'k', 3")
	d.Stream()
	d.MustHave("")
	d.Do(0, "dlq retry")
	d.MustHave("BBB 2 3")
}

func TestRecoverAndRepairApplyThePoisonPolicy(t *testing.T) {
	d := world.NewDesk(t, world.Parking, world.SmallRecords)
	d.LoseTheSlot()
	d.Write("a", "1, 'k', 1, 'no topic'", "2, 'k', 2", "3, NULL, 3", "4, 'other', 4")
	d.Bridge = world.Walferry(t, "run", "--recover", "-c", d.Path)
	d.Bridge.AwaitStreaming()
	d.Write("a", "5, 'k', 5", "6, 'other', 6")
	d.LateTenant("7, 'third', " + world.TooBig)
	d.Do(68, "reconcile", "1 row cannot be published, and is not a dead letter")
	d.Do(68, "reconcile --repair", "3 rows are open dead letters")
	world.Await(t, "the bridge to read the parked keys again", func() error {
		if n := strings.Count(d.Bridge.Stderr(), `"streaming"`); n < 2 {
			return fmt.Errorf("%d sessions", n)
		}
		return nil
	})
	d.Write("a", "8, 'third', 8")
	d.Stream()
	d.MustHave("4 6")
	d.Configure(world.Parking+", allow_null_key: true", "")
	d.Stream()
	d.Do(0, "dlq retry --discard "+d.FirstLetter())
	d.MustHave("4 6 2 3 5 BBB 8")
}

func TestAnArrayThatIsTooLargeParksAllItsKeys(t *testing.T) {
	world.Parallel(t)
	d := &world.Desk{World: world.Bare(t, world.Newest(t), "", nil)}
	configure := func(allowed string) {
		d.Stop()
		d.Path = d.WithSources("messages: {prefix: outbox, topic: '@.{aggregatetype}', allowed_topics: ['@."+allowed+"'], "+world.Parking+"}", "topics: {partitions: 1}")
	}
	configure("t")
	d.Do(0, "init")
	const emit = `SELECT pg_logical_emit_message(true, 'outbox', array_send(array_agg(
		ARRAY[n::text, CASE n WHEN 4000 THEN 'u' ELSE 't' END, (n % 7)::text, 'T', repeat('x', 1000)] ORDER BY n))) FROM generate_series($1::int, $2::int) n`
	d.Exec(emit, 0, 4999)
	d.Exec(emit, 5000, 5000)
	d.Stream()
	d.Do(1, "dlq retry", "one of its events: its topic is not among allowed_topics", "1 is parked")
	d.MustHave("")
	configure("*")
	d.Stream()
	d.Do(0, "dlq retry")
	var ids []int
	d.EachRecord(func(r *kgo.Record) {
		if n, _ := strconv.Atoi(world.Header(r, "id")); n != 4000 {
			ids = append(ids, n)
		}
	})
	if len(ids) != 5000 || !slices.IsSorted(ids) {
		t.Errorf("%d events, in order: %t", len(ids), slices.IsSorted(ids))
	}
}

func TestOpenDeadLettersAreShownForAsLongAsTheyExist(t *testing.T) {
	d := world.NewDesk(t, world.Parking, world.SmallRecords)
	d.Write("a", "1, 'k', "+world.TooBig, "2, 'k', 2")
	var r *world.Running
	registry := prometheus.NewRegistry()
	shows := func(letters, keys float64) {
		t.Helper()
		world.Await(t, "the count of dead letters", func() error {
			got := map[string]float64{}
			families, err := registry.Gather()
			for _, f := range families {
				got[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue()
			}
			if open, known := got["walferry_dead_letters_open"]; !known || open != letters || got["walferry_parked_keys"] != keys {
				return errors.Join(err, fmt.Errorf("the gauges are %v", got))
			}
			return err
		})
	}
	o := d.Options("", zerolog.InfoLevel)
	o.CountDeadLetters, o.Metrics = true, bridge.NewMetrics(registry, "", "")
	for range 2 {
		r = d.Start(o)
		d.CaughtUp()
		shows(2, 1)
		if r.Bridge.Status().Events != 0 {
			t.Errorf("%d events count as published", r.Bridge.Status().Events)
		}
		r.Drain()
	}
	d.Do(0, "status", "2 open", "1 parked key\n")
	d.Do(1, "doctor", "2 are open, and 1 key is parked")
	d.Start(o)
	file := filepath.Join(t.TempDir(), "metrics")
	d.Do(68, "reconcile --json --metrics "+file, `"verdict": "undelivered"`, `"agree": false`)
	if text, err := os.ReadFile(file); !bytes.Contains(text, []byte(`walferry_reconcile_undelivered{database="shop"} 2`)) {
		t.Errorf("the metrics are %s, %v", text, err)
	}
	d.Do(0, "dlq retry --discard "+d.FirstLetter())
	shows(0, 0)
}

func TestAKeptSlotParksOnlyWhatFollowsTheRowOfALetter(t *testing.T) {
	world.Parallel(t)
	d := world.NewDesk(t, world.Parking, world.SmallRecords)
	d.Unpublished("1, 'l', 1")
	d.Exec("INSERT INTO a.outbox VALUES (2, 'k', 2), (3, 'k', " + world.TooBig + "), (4, 'k', 4)")
	d.Unpublished("5, 'l', 5") // so that recover cannot leave these rows to the slot
	d.Do(0, "recover")
	d.Configure(world.Parking, "")
	d.Stream()
	d.MustHave("1 2 5 2")
}
