package nats

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	testworld "github.com/walferry/walferry/internal/testkit/world"
)

const gib = 1 << 30

// expectSize checks the max_bytes of a stream.
func (w *world) expectSize(name string, least, most int64) {
	w.t.Helper()
	stream, err := w.js.Stream(w.t.Context(), name)
	must(w.t, err)
	if got := stream.CachedInfo().Config.MaxBytes; got < least || got > most {
		w.t.Errorf("stream %s has %d MiB, want %d to %d", name, got>>20, least>>20, most>>20)
	}
}

// reserve creates a stream of somebody else.
func (w *world) reserve(name string, size int64) {
	w.t.Helper()
	_, err := w.js.CreateStream(w.t.Context(), jetstream.StreamConfig{Name: name, MaxBytes: size, Replicas: len(w.Nodes)})
	must(w.t, err)
}

// denying returns the configuration of a server with the user walferry, who may not publish to a subject, and a default user who may.
func denying(subject string) string {
	return fmt.Sprintf(`no_auth_user: admin
authorization {users: [{user: admin, password: p}, {user: walferry, password: p, permissions: {publish: {deny: %q}}}]}`, subject)
}

const asWalferry = "username: walferry, password: p"

func TestANewStreamTakesUpToHalfOfTheRoom(t *testing.T) {
	t.Parallel()
	type options = servers.NATSOptions
	const large, small = "max_file_store: 100GB", "max_file_store: 5GB"
	for name, c := range map[string]struct {
		server      options
		keys        string
		taken       int64 // by another stream
		least, most int64
	}{
		"large server":          {options{JetStream: large}, "", 0, 4 * gib, 4 * gib},
		"small server":          {options{JetStream: small}, "", 0, gib, 5 * gib / 2},
		"beside a reservation":  {options{JetStream: large}, "", 94 * gib, 2 * gib, 3 * gib},
		"account":               {options{JetStream: large, Config: limited("max_file: 40GB")}, "", 0, 20 * gib, 20 * gib},
		"limit for each stream": {options{JetStream: large, Config: limited("disk_max_stream_bytes: 10GB")}, "", 0, 4 * gib, 4 * gib},
		"cluster":               {options{Nodes: 3, JetStream: large}, "", 0, 4 * gib, 4 * gib},
		// The account counts each replica, but reports the reservation of only one.
		"account in a cluster": {options{Nodes: 3, JetStream: large, Config: limited("max_file: 60GB")}, "", 14 * gib, 2 * gib, 3 * gib},
		"no right to update":   {options{JetStream: large, Config: denying("$JS.API.STREAM.UPDATE.>")}, asWalferry, 0, 4 * gib, 4 * gib},
		"used account":         {options{JetStream: small, Config: limited("max_file: 4GB")}, "", 2 * gib, gib / 2, gib},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := own(t, c.server)
			if c.taken > 0 {
				w.reserve("other", c.taken)
			}
			s := w.site(c.keys, "", "")
			s.Do(0, "init", "of messages a second", "max_bytes")
			w.expectSize(w.name, c.least, c.most)
			w.reserve("later", c.most)
			s.Run()
			insert(s, 1, 3)
			w.awaitMessages(3)
		})
	}
}

func TestANewStreamTakesHalfOfItsTier(t *testing.T) {
	t.Parallel()
	conf, account := operated(t, map[string]any{"tiered_limits": map[string]any{"R1": map[string]any{"disk_storage": 30 * gib, "streams": -1, "consumer": -1}}})
	path := account.credentials(t, newKey(t, nkeys.PrefixByteUser))
	w := own(t, servers.NATSOptions{Config: conf}, nats.UserCredentials(path))
	w.site("credentials_file: "+path, "", "").Do(0, "init")
	w.expectSize(w.name, 15*gib, 15*gib)
}

// entry is a database with a stream of its own. It takes a name, the URL, and keys of the stream.
const entry = "- {name: %[1]s, dsn: '$DSN', slot: $NAME_%[1]s, publication: p, outbox: [{table: outbox, topic: '%[1]s.{aggregatetype}'}], " +
	"sink: {nats: {url: '%[2]s', stream: {name: %[1]s, %[3]s}}}}\n"

func TestStreamsShareTheRoom(t *testing.T) {
	t.Parallel()
	t.Run("of one file", func(t *testing.T) {
		t.Parallel()
		w, s := own(t, servers.NATSOptions{Config: limited("max_file: 600GB")}), site.New(t)
		file := "databases:\n"
		for _, name := range strings.Fields("a b c") {
			file += fmt.Sprintf(entry, name, w.URL(), "")
		}
		s.Configure(file + fmt.Sprintf(entry, "chosen", w.URL(), "max_bytes: 4GiB") + fmt.Sprintf(entry, "unlimited", w.URL(), "max_bytes: 0B"))
		s.Do(0, "init")
		for _, name := range strings.Fields("a b c") {
			w.expectSize(name, 60*gib, 100*gib)
		}
		w.expectSize("chosen", 4*gib, 4*gib)
		w.expectSize("unlimited", -1, -1)
	})
	t.Run("of many deployments", func(t *testing.T) {
		t.Parallel()
		w := own(t, servers.NATSOptions{Config: limited("max_file: 600GB")})
		for i := range 10 {
			s, name := site.New(t), fmt.Sprint("team", i)
			s.Configure("databases:\n" + fmt.Sprintf(entry, name, w.URL(), ""))
			s.Do(0, "init")
			w.expectSize(name, 4*gib, 300*gib)
			s.Do(0, "drop --yes")
		}
	})
}

func TestSeveralInitsAtOnce(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			w := own(t, servers.NATSOptions{Nodes: nodes, JetStream: "max_file_store: 100GB"})
			var inits []*site.Process
			for i := range 4 {
				s := site.New(t)
				s.Configure("databases:\n" + fmt.Sprintf(entry, fmt.Sprint("team", i), w.URL(), ""))
				inits = append(inits, s.Start("init"))
			}
			for _, p := range inits {
				p.Exit(0)
			}
		})
	}
}

// At a start, a server enables its accounts in any order, and the limit of each must fit beside the streams so far.
func TestAServerStartsBesideAnAccountWithALargeLimit(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{JetStream: "max_file_store: 100GB", Config: `no_auth_user: own
accounts {OWN {jetstream: enabled, users: [{user: own, password: p}]}, OTHER {jetstream {max_file: 90GB}}}`})
	w.site("", "", "").Do(0, "init", "7.1 kB of messages a second")
	for range 12 {
		must(t, w.Nodes[0].Stop())
		must(t, w.Start(t.Context()))
	}
}

func TestAllEntriesLeaveHalfOfASmallServer(t *testing.T) {
	t.Parallel()
	w, s := own(t, servers.NATSOptions{JetStream: "max_file_store: 12GB"}), site.New(t)
	s.Configure("databases:\n" + fmt.Sprintf(entry, "a", w.URL(), "") + fmt.Sprintf(entry, "b", w.URL(), "") + fmt.Sprintf(entry, "c", w.URL(), ""))
	s.Do(0, "init")
	for _, name := range strings.Fields("a b c") {
		w.expectSize(name, gib, 2*gib)
	}
}

// A server computes its limit from the free disk at each start.
func TestAServerMayRestartWithLessRoom(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{JetStream: "max_file_store: 100GB"})
	w.site("", "", "").Do(0, "init")
	node := w.Nodes[0]
	must(t, node.Stop())
	testworld.ReplaceInFile(t, filepath.Join(filepath.Dir(node.DataDir()), "server.conf"), "100GB", "20GB")
	must(t, w.Start(t.Context()))
	site.Await(t, "room for another stream", func() error {
		_, err := w.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "other", MaxBytes: gib})
		return err
	})
}

// The advice of a full stream is followed with the requests that the commands of `nats` send.
func TestTheAdviceForAFullStreamHelps(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{Config: limited("max_file: 16MB")})
	s := w.site("", "", "")
	s.Do(0, "init")
	bridge := s.Run()
	stream, err := w.js.Stream(t.Context(), w.name)
	must(t, err)
	overflow := func(advice string) {
		t.Helper()
		s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) SELECT 'order', 'k', 'placed', to_jsonb(repeat('x', 100000)) FROM generate_series(1, 100)")
		if said := fmt.Sprint(bridge.AwaitState("blocked", "is full")); !regexp.MustCompile(advice).MatchString(said) {
			t.Fatalf("got %s, want the advice %s", said, advice)
		}
	}
	awaitLast := func(want uint64) {
		t.Helper()
		site.Await(t, "all events", func() error {
			info, err := stream.Info(t.Context())
			if err == nil && info.State.LastSeq != want {
				return fmt.Errorf("the last sequence is %d, want %d", info.State.LastSeq, want)
			}
			return err
		})
	}

	overflow("nats stream purge " + w.name + " --seq")
	info, err := stream.Info(t.Context())
	must(t, err)
	if info.State.FirstSeq != 1 {
		t.Fatalf("the stream begins at %d: a message was deleted", info.State.FirstSeq)
	}
	must(t, stream.Purge(t.Context(), jetstream.WithPurgeSequence(info.State.LastSeq+1)))
	awaitLast(100)
	bridge.AwaitState("streaming")

	overflow("nats stream edit " + w.name + " --max-bytes")
	info.Config.MaxBytes = 14 << 20
	_, err = w.js.UpdateStream(t.Context(), info.Config)
	must(t, err)
	awaitLast(200)
}
