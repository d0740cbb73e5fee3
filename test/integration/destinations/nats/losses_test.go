package nats

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// backUp copies the files of the test's stream. restore puts them back, as a power cut would that loses what was not synced.
func (w *world) backUp() (restore func()) {
	w.t.Helper()
	dir, copied := filepath.Join(w.Nodes[0].DataDir(), "jetstream", "$G", "streams", w.name), w.t.TempDir()
	must(w.t, w.Nodes[0].Stop())
	must(w.t, os.CopyFS(copied, os.DirFS(dir)))
	must(w.t, w.Start(w.t.Context()))
	return func() {
		must(w.t, w.Kill())
		must(w.t, os.RemoveAll(dir))
		must(w.t, os.CopyFS(dir, os.DirFS(copied)))
		must(w.t, w.Start(w.t.Context()))
	}
}

func TestLostTailIsReportedAndRepaired(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{})
	s := w.site("", "time_column: created_at", "")
	s.Do(0, "init")
	bridge := s.Run()
	insert(s, 1, 2)
	s.CaughtUp()
	restore := w.backUp()
	w.stream(func(c *jetstream.StreamConfig) { c.Description = "changed" })
	insert(s, 3, 5)
	s.CaughtUp()
	if lost := bridge.Status()["lost"]; lost != nil {
		t.Fatalf("after a restart and a change of the stream it says: %v", lost)
	}
	restore()
	bridge.AwaitOutput("stream " + w.name + " has lost the sequences 3 to 5")
	s.CaughtUp()
	if lost := fmt.Sprint(bridge.Status()["lost"]); !strings.Contains(lost, "`walferry repair`") {
		t.Errorf("/status has %s", lost)
	}
	s.Start("prune", "--keep", "1ms").Wait()
	if rows := s.Query("SELECT count(*) FROM outbox WHERE payload::text::int > 2"); rows != "3" {
		t.Fatalf("prune has left %s of the 3 rows whose events are lost", rows)
	}
	counts(s, 0, "--repair", map[string]int{"repaired": 3})
	w.holds("1 2 3 4 5")
}

func TestLostTailThatOthersHaveFilled(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{})
	w.stream(nil)
	restore, cfg := w.backUp(), w.config()
	cfg.Ends = open(t, w.broker(), cfg).send(order("a", 1)).flush().Sink.(broker.LossWatcher).Ends()
	restore()
	open(t, w.broker(), w.config()).send(order("b", 2), order("b", 3)).flush()
	open(t, w.broker(), cfg).awaitLoss("has lost sequence 1 and maybe more")
}

func TestDeletedStream(t *testing.T) {
	t.Parallel()
	w := shared(t)
	s := w.site("", "", "")
	s.Do(0, "init")
	bridge := s.Run()
	insert(s, 1, 2)
	s.CaughtUp()
	must(t, w.js.DeleteStream(t.Context(), w.name))
	bridge.AwaitOutput("stream " + w.name + " was deleted after it had acknowledged sequence 2")
	insert(s, 3, 3)
	bridge.AwaitState("blocked")
	s.Do(1, "doctor", "no stream takes them")
	s.Do(0, "init", "created stream")
	s.CaughtUp()
	counts(s, 0, "--repair", map[string]int{"repaired": 2})
	w.holds("3 1 2")

	bridge.Stop()
	must(t, w.js.DeleteStream(t.Context(), w.name))
	s.Do(0, "init")
	s.Run().AwaitOutput("was deleted after it had acknowledged sequence 1")
}

// A second report would withdraw the result of a repair that has followed the first.
func TestAStreamThatIsReplacedBetweenTwoEventsIsReportedOnce(t *testing.T) {
	t.Parallel()
	w := shared(t)
	w.stream(nil)
	cfg := w.config()
	s := open(t, w.broker(), cfg).send(order("a", 1), order("b", 2), order("c", 3)).flush()
	must(t, w.js.DeleteStream(t.Context(), w.name))
	w.stream(nil)
	s.send(order("d", 4)).flush()
	want := "stream " + w.name + " was deleted after it had acknowledged sequence 3"
	if got := s.lost(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	cfg.Ends = s.Sink.(broker.LossWatcher).Ends()
	if again := open(t, w.broker(), cfg).send(order("e", 5)).flush().lost(); again != "" {
		t.Errorf("the next sink reports %q", again)
	}
}

func TestGoneMessagesAreNotMissing(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		edit   func(*jetstream.StreamConfig)
		remove func(*world, jetstream.Stream)
		left   int
	}{
		"consumed": {func(c *jetstream.StreamConfig) { c.Retention = jetstream.WorkQueuePolicy }, func(w *world, s jetstream.Stream) { w.consume(s, 12) }, 18},
		"expired":  {nil, func(w *world, s jetstream.Stream) { must(w.t, s.Purge(w.t.Context(), jetstream.WithPurgeKeep(20))) }, 20},
		"deleted":  {nil, func(w *world, s jetstream.Stream) { must(w.t, s.DeleteMsg(w.t.Context(), 29)) }, 29},
		"renamed": {func(c *jetstream.StreamConfig) {
			c.SubjectTransform = &jetstream.SubjectTransformConfig{Source: c.Name + ".>", Destination: "other.>"}
		}, func(*world, jetstream.Stream) {}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := shared(t)
			stream, s := w.stream(test.edit), w.site("", "", "")
			s.Do(0, "init")
			s.Run()
			insert(s, 1, 30)
			s.CaughtUp()
			test.remove(w, stream)
			s.Start("reconcile", "--repair").Wait()
			info, err := stream.Info(t.Context())
			must(t, err)
			if info.State.LastSeq != 30 || name == "consumed" && info.State.Msgs != 18 {
				t.Errorf("after a repair the stream has %+v", info.State)
			}
			counts(s, 0, "", map[string]int{"rows": 30, "records": test.left, "missing": 0})
		})
	}
}

func TestRecoverSendsOnlyWhatIsNotStored(t *testing.T) {
	t.Parallel()
	w := shared(t)
	s := w.site("", "", "")
	s.Do(0, "init")
	bridge := s.Run()
	insert(s, 1, 20)
	s.CaughtUp()
	bridge.Stop()
	insert(s, 21, 22)
	site.Await(t, "the slot to be free", func() error {
		_, err := s.Connect().Exec(t.Context(), "SELECT pg_drop_replication_slot($1)", s.Name)
		return err
	})
	s.Do(0, "recover")
	w.awaitMessages(22)
}

func TestLossesWhilePolling(t *testing.T) {
	t.Parallel()
	w, s := own(t, servers.NATSOptions{}), site.New(t)
	s.Configure(`databases: [{name: shop, dsn: '$DSN', source: poll, outbox: [{table: outbox, topic: '` + w.name + `.{aggregatetype}'}]}]
sink: {nats: {url: '` + w.URL() + `', stream: {name: ` + w.name + `}}}`)
	s.Do(0, "init")
	restore, bridge := w.backUp(), s.Run()
	insert(s, 1, 2)
	w.awaitMessages(2)
	bridge.Stop()
	restore()
	bridge = s.Run()
	bridge.AwaitOutput("has lost the sequences 1 to 2")
	counts(s, 0, "--repair", map[string]int{"repaired": 2})
	w.holds("1 2")
}
