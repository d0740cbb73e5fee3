package kafkastate

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/spill"
	"github.com/walferry/walferry/internal/state"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fakeTopic is a compacted topic of dead letters.
type fakeTopic struct {
	t       *testing.T
	cluster *kfake.Cluster
	client  *kgo.Client
	letters Letters
}

func newFakeTopic(t *testing.T) *fakeTopic {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	must(t, err)
	t.Cleanup(cluster.Close)
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...))
	must(t, err)
	t.Cleanup(client.Close)
	q := Letters{Topic: "letters", Database: "shop", Slot: "slot", Indexes: &Indexes{}}
	q.Store.Broker.Kafka.Brokers = cluster.ListenAddrs()
	t.Cleanup(q.Indexes.Close)
	_, err = kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, map[string]*string{"cleanup.policy": new("compact")}, q.Topic)
	must(t, err)
	return &fakeTopic{t: t, cluster: cluster, client: client, letters: q}
}

func letter(n int) *state.Letter {
	at := event.Position{SystemID: "1", Timeline: 1, CommitLSN: 1, Index: uint64(n)}
	return &state.Letter{Position: at, ID: fmt.Sprint(n), WAL: []byte("event")}
}

// add writes each letter in a batch of its own.
func (f *fakeTopic) add(numbers ...int) {
	for _, n := range numbers {
		must(f.t, f.client.ProduceSync(f.t.Context(), f.letters.record(letter(n))).FirstErr())
	}
}

func (f *fakeTopic) expectOpen(want string) {
	f.t.Helper()
	var ids []string
	err := f.letters.Select(f.t.Context(), state.OpenLetters, func(l *state.Letter) error {
		ids = append(ids, l.ID)
		return nil
	})
	if got := strings.Join(ids, " "); got != want || err != nil {
		f.t.Errorf("got the open letters %q and %v, want %q", got, err, want)
	}
}

func TestACompactedLetterIsFoundAtItsCopy(t *testing.T) {
	f := newFakeTopic(t)
	f.add(1, 2, 3, 2, 4, 5)
	f.expectOpen("1 2 3 4 5")
	f.cluster.Compact()
	f.expectOpen("1 3 2 4 5")
}

// After an unclean election, a partition may have other records at offsets that were read.
func TestTheIndexNoticesOtherRecordsAtItsOffsets(t *testing.T) {
	for name, numbers := range map[string][]int{"shorter": {1}, "as long": {1, 3}, "longer": {1, 3, 4}} {
		t.Run(name, func(t *testing.T) {
			before := newFakeTopic(t)
			before.add(1)
			must(t, before.client.ProduceSync(t.Context(), before.letters.tombstone(letter(1), state.Published)).FirstErr())
			before.expectOpen("")

			after := newFakeTopic(t)
			after.add(numbers...)
			must(t, after.letters.withIndex(t.Context(), false, func(x *index) error {
				topicID := x.topicID
				*x = before.letters.Indexes.of(before.cluster.ListenAddrs(), "letters").index
				x.topicID = topicID
				return nil
			}))
			after.expectOpen(strings.Trim(fmt.Sprint(numbers), "[]"))
		})
	}
}

// The entries of a process ask at once when they start.
func TestQuestionsShareAnUpdateThatBeganAfterThem(t *testing.T) {
	f := newFakeTopic(t)
	f.add(1)
	f.expectOpen("1")
	shared := f.letters.Indexes.of(f.cluster.ListenAddrs(), "letters")
	before := shared.begun.Load()

	const questions = 20
	var asked, answered sync.WaitGroup
	must(t, f.letters.withIndex(t.Context(), false, func(*index) error {
		f.add(2) // the update in progress has missed it
		for range questions {
			asked.Add(1)
			ctx := &awaitedContext{Context: t.Context(), awaited: sync.OnceFunc(asked.Done)}
			answered.Go(func() {
				err := f.letters.withIndex(ctx, false, func(x *index) error {
					if got := len(x.entries.recent); got != 2 {
						return fmt.Errorf("got %d letters, want 2", got)
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}
			})
		}
		asked.Wait()
		return nil
	}))
	answered.Wait()
	if got := shared.begun.Load() - before; got != 2 {
		t.Errorf("got %d updates, want the one in progress, and one for all %d questions", got, questions)
	}
}

// awaitedContext tells when somebody begins to wait with it.
type awaitedContext struct {
	context.Context //nolint:containedctx // it is a context
	awaited         func()
}

func (c *awaitedContext) Done() <-chan struct{} {
	c.awaited()
	return c.Context.Done()
}

func TestFiftyThousandLettersNeedNoTemporaryFile(t *testing.T) {
	const letters = 50_000
	f := newFakeTopic(t)
	var records []*kgo.Record
	for n := range letters {
		records = append(records, f.letters.record(letter(n)))
	}
	must(t, f.client.ProduceSync(t.Context(), records...).FirstErr())
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	got := 0
	must(t, f.letters.Scan(t.Context(), func(*state.Letter) error {
		got++
		return nil
	}))
	if got != letters {
		t.Errorf("got %d letters, want %d", got, letters)
	}
}

// openFiles counts the files in dir that this process has open. It finds none without /proc.
func openFiles(dir string) (n int) {
	links, _ := filepath.Glob("/proc/self/fd/*") // the pattern is valid
	for _, link := range links {
		if target, err := os.Readlink(link); err == nil && strings.HasPrefix(target, dir) {
			n++
		}
	}
	return n
}

func TestEntriesAgreeWithAMap(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	random := rand.New(rand.NewPCG(1, 2))
	all := &Indexes{}
	s := &all.of(nil, "letters").index.entries
	model := map[letterHash]entry{}
	var offset int64
	for _, n := range []int{10, maxRecent - 10, 1, 100_000, 3000, 1000, 3000, 0} {
		added := spill.New(systemTempDir, entryBytes, sortMemory)
		for range n {
			var name letterHash
			binary.BigEndian.PutUint64(name[:], random.Uint64N(80_000))
			offset++
			r := &kgo.Record{Offset: offset}
			addHeader(r, headerClosed, string(outcomes()[max(0, random.IntN(8)-4)]))
			e := entryOf(name, r, offset)
			must(t, added.Add(e[:]))
			if known, ok := model[name]; ok {
				e.merge(known)
			}
			model[name] = e
		}
		must(t, s.add(added, n))
		must(t, added.Close())
		for _, selected := range []state.Selection{state.AllLetters, state.UnpublishedLetters, state.OpenLetters} {
			want := maps.Clone(model)
			maps.DeleteFunc(want, func(_ letterHash, e entry) bool { return !selected.Has(e.outcome()) })
			got := map[letterHash]entry{}
			visits := 0
			must(t, s.each(selected, func(e *entry) error {
				got[e.letter()] = *e
				visits++
				return nil
			}))
			if visits != len(want) || !maps.Equal(got, want) {
				t.Fatalf("selection %d after %d more records: got %d entries, want %d, or they differ", selected, n, visits, len(want))
			}
		}
	}
	if got := openFiles(dir); got > 2 {
		t.Errorf("got %d temporary files, want at most 2", got)
	}
	all.Close()
	if got := openFiles(dir); got != 0 {
		t.Errorf("got %d temporary files after Close, want none", got)
	}
}
