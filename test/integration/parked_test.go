package integration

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

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/event"
)

func TestEveryCommandKeepsAKeyParked(t *testing.T) {
	d := newDesk(t, parking, smallRecords)
	d.stream()
	d.do(0, "checkpoint save start")
	d.write("a", "1, 'k', "+tooBig, "2, 'k', 2")
	d.stream()
	d.do(0, "replay --in-place --from start")
	d.loseTheSlot()
	d.write("a", "3, 'k', 3")
	d.do(0, "replay --in-place --from-table")
	d.do(0, "recover", "2 events wait for a dead letter")
	d.lateTenant("4, 'k', 4")
	d.write("a", "5, 'k', 5") // it is parked before 4 is
	d.do(68, "reconcile --repair", "1 rows are open dead letters, and 4 more are parked")
	d.mustHave("")
	d.configure(parking, "")
	d.stream()
	d.do(0, "dlq retry", "5 published")
	d.write("a", "6, 'k', 6")
	d.do(0, "reconcile")
	d.mustHave("BBB 2 3 4 5 6")
	if r := d.records()[2]; header(r, event.HeaderPosition) != "" || header(r, event.HeaderSource) != event.SourceTable {
		t.Errorf("a row that was parked from its table has the headers %s", r.Headers)
	}
}

// The slot sends an event again that is older than the row of which recover has made a dead letter.
func TestNoEventIsParkedBehindALaterOne(t *testing.T) {
	d := newDesk(t, parking, smallRecords)
	d.write("a", "1, 'k', 1")
	d.unpublished("2, 'k', " + tooBig)
	d.do(0, "recover")
	d.write("a", "3, 'k', 3")
	d.configure(parking, "")
	d.stream()
	d.do(0, "dlq retry")
	d.mustHave("1 1 BBB 3")
}

func TestNoReplayPublishesADiscardedLetter(t *testing.T) {
	d := newDesk(t, parking, smallRecords)
	d.stream()
	d.do(0, "checkpoint save start")
	d.write("a", "1, 'k', "+tooBig, "2, 'k', 2")
	d.stream()
	d.configure(parking, "")
	d.stream()
	d.do(1, "dlq retry --discard "+strings.TrimSuffix(d.firstLetter(), "0")+"7", "no open dead letter has the position")
	d.mustHave("")
	for range 2 { // a command that was interrupted can be run again
		d.do(0, "dlq retry --discard "+d.firstLetter())
	}
	d.do(0, "replay --in-place --from start", "discarded")
	d.do(0, "replay --in-place --from-table", "discarded")
	d.mustHave("2 2 2")
}

// The key was not parked when its first event became a dead letter.
func TestReconcileSaysThatARetryWasLate(t *testing.T) {
	d := newDesk(t, "on_poison: dead_letter", smallRecords)
	d.write("a", "1, 'k', "+tooBig, "2, 'k', 2")
	d.stream()
	d.configure("on_poison: dead_letter", "")
	d.stream()
	d.do(0, "dlq retry", "after later events")
	d.do(0, "reconcile", "1 events first arrived after a later one")
	d.configure(parking, "")
	d.stream()
	d.do(68, "reconcile --json", `"out_of_order": 1`)
}

func TestAKeyStaysParkedWhenAColumnIsAdded(t *testing.T) {
	d := newDesk(t, parking, smallRecords)
	d.write("a", "1, 'k', "+tooBig, "2, 'k', 2")
	d.stream()
	d.configure(parking+", headers: {tenant: tenant}", "")
	d.exec("ALTER TABLE a.outbox ADD tenant text; ALTER TABLE b.outbox ADD tenant text")
	d.write("a", "3, 'k', 3")
	d.stream()
	d.mustHave("")
	d.do(0, "dlq retry")
	d.mustHave("BBB 2 3")
}

func TestRecoverAndRepairApplyThePoisonPolicy(t *testing.T) {
	d := newDesk(t, parking, smallRecords)
	d.loseTheSlot()
	d.write("a", "1, 'k', 1, 'no topic'", "2, 'k', 2", "3, NULL, 3", "4, 'other', 4")
	d.bridge = walferry(t, "run", "--recover", "-c", d.path)
	d.bridge.awaitStreaming()
	d.write("a", "5, 'k', 5", "6, 'other', 6")
	d.lateTenant("7, 'third', " + tooBig)
	d.do(68, "reconcile", "1 rows cannot be published, and are no dead letters")
	d.do(68, "reconcile --repair", "3 rows are open dead letters")
	await(t, "the bridge to read the parked keys again", func() error {
		if n := strings.Count(d.bridge.stderr.String(), `"streaming"`); n < 2 {
			return fmt.Errorf("%d sessions", n)
		}
		return nil
	})
	d.write("a", "8, 'third', 8")
	d.stream()
	d.mustHave("4 6")
	d.configure(parking+", allow_null_key: true", "")
	d.stream()
	d.do(0, "dlq retry --discard "+d.firstLetter())
	d.mustHave("4 6 2 3 5 BBB 8")
}

func TestAnArrayThatIsTooLargeParksAllItsKeys(t *testing.T) {
	d := &desk{world: bareWorld(t, newest(t), "", nil)}
	configure := func(allowed string) {
		d.stop()
		d.path = d.withSources("messages: {prefix: outbox, topic: '@.{aggregatetype}', allowed_topics: ['@."+allowed+"'], "+parking+"}", "topics: {partitions: 1}")
	}
	configure("t")
	d.do(0, "init")
	const emit = `SELECT pg_logical_emit_message(true, 'outbox', array_send(array_agg(
		ARRAY[n::text, CASE n WHEN 4000 THEN 'u' ELSE 't' END, (n % 7)::text, 'T', repeat('x', 1000)] ORDER BY n))) FROM generate_series($1::int, $2::int) n`
	d.exec(emit, 0, 4999)
	d.exec(emit, 5000, 5000)
	d.stream()
	d.do(1, "dlq retry", "one of its events: its topic is not among allowed_topics", "1 are parked")
	d.mustHave("")
	configure("*")
	d.stream()
	d.do(0, "dlq retry")
	var ids []int
	d.eachRecord(func(r *kgo.Record) {
		if n, _ := strconv.Atoi(header(r, "id")); n != 4000 {
			ids = append(ids, n)
		}
	})
	if len(ids) != 5000 || !slices.IsSorted(ids) {
		t.Errorf("%d events, in order: %t", len(ids), slices.IsSorted(ids))
	}
}

func TestOpenDeadLettersAreShownForAsLongAsTheyExist(t *testing.T) {
	d := newDesk(t, parking, smallRecords)
	d.write("a", "1, 'k', "+tooBig, "2, 'k', 2")
	var r *running
	registry := prometheus.NewRegistry()
	shows := func(letters, keys float64) {
		t.Helper()
		await(t, "the count of dead letters", func() error {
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
	o := d.options("", zerolog.InfoLevel)
	o.CountDeadLetters, o.Metrics = true, bridge.NewMetrics(registry, "", "")
	for range 2 {
		r = d.start(o)
		d.caughtUp()
		if shows(2, 1); r.bridge.Status().Events != 0 {
			t.Errorf("%d events count as published", r.bridge.Status().Events)
		}
		r.drain()
	}
	d.do(0, "status", "2 open", "1 parked keys")
	d.do(1, "doctor", "2 are open, and 1 keys are parked")
	d.start(o)
	file := filepath.Join(t.TempDir(), "metrics")
	d.do(68, "reconcile --json --metrics "+file, `"verdict": "undelivered"`, `"agree": false`)
	if text, err := os.ReadFile(file); !bytes.Contains(text, []byte(`walferry_reconcile_undelivered{database="shop"} 2`)) {
		t.Errorf("the metrics are %s, %v", text, err)
	}
	d.do(0, "dlq retry --discard "+d.firstLetter())
	shows(0, 0)
}

func TestAKeptSlotParksOnlyWhatFollowsTheRowOfALetter(t *testing.T) {
	d := newDesk(t, parking, smallRecords)
	d.unpublished("1, 'l', 1")
	d.exec("INSERT INTO a.outbox VALUES (2, 'k', 2), (3, 'k', " + tooBig + "), (4, 'k', 4)")
	d.unpublished("5, 'l', 5") // so that recover cannot leave these rows to the slot
	d.do(0, "recover")
	d.configure(parking, "")
	d.stream()
	d.mustHave("1 2 5 2")
}
