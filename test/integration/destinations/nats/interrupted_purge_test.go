package nats

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

const doubt = "casts doubt"

var purgedLetters = flag.Int("letters", 2000, "how many dead letters a measured purge has")

// withClosedLetters returns a running deployment that has retried dead letters of 1 KB. All of a world share their stream.
func (w *world) withClosedLetters(name string, letters int) *site.Site {
	s := site.New(w.t)
	configure := func(maxRecord string) {
		s.Configure(fmt.Sprintf(`
databases: [{name: %[1]s, dsn: '$DSN', slot: $NAME, publication: p, outbox: [{table: outbox, topic: '%[1]s.{aggregatetype}', on_poison: dead_letter}]}]
checkpoint: {interval: 100ms}
sink: {max_record: %[2]s, nats: {url: '%[3]s', dead_letter_stream: letters, stream: {name: %[1]s, max_bytes: 100MiB}}}`, name, maxRecord, w.URL()))
	}
	configure("1KiB")
	s.Do(0, "init")
	s.Exec(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', n, 'placed', to_jsonb(repeat('secret', 170)) FROM generate_series(1, $1) n`, letters)
	s.Do(0, "run --until-lsn "+s.Query("SELECT pg_current_wal_lsn()::text"))

	configure("1MiB")
	s.Run().AwaitState("streaming")
	s.Do(0, "dlq retry", " published")
	return s
}

func (w *world) letterStream() (stream jetstream.Stream) {
	w.t.Helper()
	site.Await(w.t, "the stream of letters", func() (err error) {
		stream, err = w.js.Stream(w.t.Context(), "letters")
		return err
	})
	return stream
}

func (w *world) deletedLetters() uint64 {
	state := w.letterStream().CachedInfo().State
	return state.LastSeq - state.Msgs
}

// purgeSome returns a purge that has deleted more messages.
func (w *world) purgeSome(s *site.Site, more uint64) *site.Process {
	want := w.deletedLetters() + more
	purge := s.Start("dlq", "purge")
	for w.deletedLetters() < want { // without a pause, because a purge is quick
		if purge.Ended() {
			w.t.Fatalf("the purge has ended too early: %s", purge.Output())
		}
	}
	return purge
}

// sayOfRows returns what a look at the rows says, which purges nothing.
func sayOfRows(s *site.Site) string {
	p := s.Start("prune", "--keep", "1ms", "--dry-run")
	p.Wait()
	return p.Output()
}

func expectNoDoubt(s *site.Site, when string) {
	s.T.Helper()
	if said := sayOfRows(s); strings.Contains(said, doubt) || !strings.Contains(said, "would delete") {
		s.T.Fatalf("%s: %s", when, said)
	}
}

// writtenBy returns how many bytes a server has written, to files and to sockets.
func writtenBy(t *testing.T, server *servers.NATSNode) int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", server.PID()))
	must(t, err)
	n, err := strconv.Atoi(string(regexp.MustCompile(`wchar: (\d+)`).FindSubmatch(text)[1]))
	must(t, err)
	return n
}

func TestAPurgeMayBeInterruptedAnywhere(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{})
	s := w.withClosedLetters("shop", 3000)

	for round := range uint64(12) {
		purge := w.purgeSome(s, 1+13*round)
		if round%4 == 3 {
			must(t, w.Nodes[0].Stop())
			must(t, w.Nodes[0].Start(t.Context()))
		} else {
			purge.Kill()
		}
		purge.Wait()
		expectNoDoubt(s, fmt.Sprint("after interruption ", round))
	}

	s.Do(0, "dlq purge")
	letters := w.letterStream()
	for sequence := range letters.CachedInfo().State.LastSeq {
		if m, _ := letters.GetMsg(t.Context(), sequence+1); m != nil && strings.Contains(string(m.Data), "secret") {
			t.Fatalf("message %d still has a payload", m.Sequence)
		}
	}
	expectNoDoubt(s, "after the purge")
	s.Binary = site.Release(t, "bcf1323e")
	expectNoDoubt(s, "with 0.11.0")
}

func TestPurgesOfNeighboursCastNoDoubt(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{})
	shop := w.withClosedLetters("shop", 2000)
	billing := w.withClosedLetters("billing", 2000)
	watcher := w.withClosedLetters("watcher", 1)

	purges := []*site.Process{w.purgeSome(shop, 1), shop.Start("dlq", "purge"), billing.Start("dlq", "purge")}
	for _, purge := range purges {
		for !purge.Ended() {
			expectNoDoubt(watcher, "during the purges")
		}
		purge.Exit(0)
	}

	expectNoDoubt(watcher, "after the purges")
	if got := w.deletedLetters(); got != 4000 {
		t.Errorf("got %d deleted messages, want 4000", got)
	}
}

func TestAnInterruptedPurgeExcusesNoOtherDeletion(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{})
	s := w.withClosedLetters("shop", 1000)
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('a..b', 'k', 'placed', '0')")
	s.AwaitDo(0, "dlq list", "no NATS subject")
	open := w.letterStream().CachedInfo().State.LastSeq

	purge := w.purgeSome(s, 100)
	purge.Kill()
	purge.Wait()
	must(t, w.letterStream().DeleteMsg(t.Context(), open))

	for range 2 {
		if said := sayOfRows(s); !strings.Contains(said, doubt) {
			t.Errorf("got no doubt: %s", said)
		}
		s.Do(0, "dlq purge")
	}
}

func TestAPurgeMakesRoomInAFullStream(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{})
	s := w.withClosedLetters("shop", 300)
	info := w.letterStream().CachedInfo()
	info.Config.MaxBytes = int64(info.State.Bytes) + 1500
	_, err := w.js.UpdateStream(t.Context(), info.Config)
	must(t, err)

	s.Do(0, "dlq purge", "300")
	expectNoDoubt(s, "after the purge")
}

func TestAPurgeMakesTheServerWriteLittle(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{})
	s := w.withClosedLetters("shop", *purgedLetters)

	before, began := writtenBy(t, w.Nodes[0]), time.Now()
	s.Do(0, "dlq purge")
	each := (writtenBy(t, w.Nodes[0]) - before) / *purgedLetters

	t.Logf("%d letters in %s, and the server has written %d bytes for each", *purgedLetters, time.Since(began), each)
	if each > 10_000 {
		t.Error("want at most 10,000 bytes")
	}
}
