package compacted

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// written returns a record. The producer 0 has no transactions, and an empty value is a tombstone.
func written(producer int64, key, value string) *kgo.Record {
	r := &kgo.Record{ProducerID: producer, Key: []byte(key), Attrs: kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Transactional: producer != 0})}
	if value != "" {
		r.Value = []byte(value)
	}
	return r
}

const abort, commit = 0, 1

func marker(producer int64, kind byte) *kgo.Record {
	return &kgo.Record{ProducerID: producer, Key: []byte{0, 0, 0, kind}, Attrs: kgo.NewRecordAttrs(kgo.RecordAttrsOpts{Transactional: true, Control: true})}
}

// contentsOf adds the log in responses of three records, and then overwrites each, so that a value that was not copied is noticed.
func contentsOf(log ...*kgo.Record) *contents {
	c := newContents(map[string]bool{"a": true})
	for i, r := range log {
		r.Offset = int64(i)
	}
	for response := range slices.Chunk(log, 3) {
		c.add(response, time.Time{})
		for _, r := range response {
			clear(r.Value)
		}
	}
	return c
}

func text(records []Record) string {
	var pairs []string
	for _, r := range records {
		pairs = append(pairs, fmt.Sprintf("%s=%.10s", r.Key, r.Value))
	}
	slices.Sort(pairs)
	return strings.Join(pairs, " ")
}

// A marker ends everything that its producer has open in the partition, including an earlier transaction that hung.
func TestAMarkerEndsWhatHungBeforeIt(t *testing.T) {
	for kind, want := range map[byte]string{commit: "a/s/session={} a/s=hung", abort: "a/s=before"} {
		committed, _ := contentsOf(
			written(7, "a/s", "before"), marker(7, commit),
			written(7, "a/s", "hung"),
			written(8, "a/s", "open"),
			written(7, "a/s/session", "{}"), marker(7, kind),
		).of("a/s")
		if got := text(committed); got != want {
			t.Errorf("the checkpoint is in %q, want %q", got, want)
		}
	}
}

// The model looks at the whole log. As in compaction, the committed record with the highest offset counts, whatever the order of the commits.
func TestContentsEqualTheModel(t *testing.T) {
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 0))
		var log []*kgo.Record
		for i := range random.IntN(30) {
			producer := random.Int64N(4)
			key := fmt.Sprint("a/s/", random.IntN(3))
			choices := []*kgo.Record{written(producer, key, fmt.Sprint(i)), written(producer, key, ""), marker(producer, commit), marker(producer, abort)}
			log = append(log, choices[random.IntN(len(choices))])
		}
		var want []Record
		for i, r := range log {
			end := slices.IndexFunc(log[i:], func(m *kgo.Record) bool { return m.Attrs.IsControl() && m.ProducerID == r.ProducerID })
			committed := end >= 0 && log[i+end].Key[3] == commit
			counts := committed || !r.Attrs.IsTransactional()
			if r.Attrs.IsControl() || !counts {
				continue
			}
			want = slices.DeleteFunc(want, func(w Record) bool { return w.Key == string(r.Key) })
			if r.Value != nil {
				want = append(want, Record{Key: string(r.Key), Value: slices.Clone(r.Value)})
			}
		}
		if got, _ := contentsOf(log...).of("a/s"); text(got) != text(want) {
			t.Fatalf("seed %d: got %s, want %s", seed, text(got), text(want))
		}
	}
}

func TestOnlyTheCheckpointsOfOtherDeploymentsAreKept(t *testing.T) {
	log := []*kgo.Record{written(0, "b/s", "1")}
	for i := range 1000 {
		log = append(log, written(0, fmt.Sprint("b/s/t/", i), strings.Repeat("x", 200)))
	}
	if got, _ := contentsOf(log...).of("b/s"); text(got) != "b/s=1" {
		t.Errorf("got %d values, want the checkpoint", len(got))
	}
}
