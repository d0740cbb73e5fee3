package state

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/statetest"
	"github.com/walferry/walferry/internal/testkit/world"
	"github.com/walferry/walferry/internal/wiring"
)

func statePlace(w *world.World) statetest.Place {
	database := func(suffix string) statetest.Database {
		options := w.Wiring()
		options.Database.Slot += suffix
		o := wiring.Process{}.Open(options)
		return statetest.Database{
			Name: o.Database.Name, Key: o.CheckpointKey(),
			Store: o.Store, Letters: o.Letters, Broker: o.Broker, Sink: o.Publishing(),
		}
	}
	return statetest.Place{Database: database(""), Neighbor: database("2"), Published: func() int { return len(w.Records()) }}
}

func TestKafkaStateConforms(t *testing.T) {
	statetest.Run(t, func(t *testing.T) statetest.Place {
		w := world.Bare(t, world.Newest(t), "", nil)
		w.Cfg.Checkpoint.Topic, w.Cfg.Kafka.DeadLetterTopic = w.Prefix+"-checkpoints", w.Prefix+"-letters"
		return statePlace(w)
	})
}

// The Kafka client counts a record's timeout from its timestamp, and a broker may refuse an old one.
func TestKafkaPurgesOldLetters(t *testing.T) {
	t.Parallel()
	w := world.Bare(t, world.Newest(t), "", nil)
	w.Cfg.Kafka.DeadLetterTopic = w.Prefix + "-letters"
	db, added := w.Open(), time.Now().Add(-72*time.Hour).Truncate(time.Millisecond)
	client, err := kgo.NewClient(kgo.SeedBrokers(w.Cfg.Kafka.Brokers...), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, nil, db.Kafka.DeadLetterTopic); err != nil {
		t.Fatal(err)
	}
	for n := 1; n <= 2; n++ { // the second purge also moves the stub of the first
		letter := kgo.Record{Topic: db.Kafka.DeadLetterTopic, Key: fmt.Appendf(nil, "1/1/0/1000/%d", n), Value: []byte("secret"), Timestamp: added}
		letter.Headers = []kgo.RecordHeader{{Key: "walferry-database", Value: []byte(db.Database.Name)}, {Key: "walferry-slot", Value: []byte(db.Database.Slot)}}
		tombstone := letter
		tombstone.Value = nil
		tombstone.Headers = append(tombstone.Headers, kgo.RecordHeader{Key: "walferry-closed", Value: []byte(state.Discarded)})
		if err := client.ProduceSync(t.Context(), &letter, &tombstone).FirstErr(); err != nil {
			t.Fatal(err)
		}
		if _, err := db.Letters.Purge(t.Context(), func(l *state.Letter) []byte { return l.Stub(nil) }); err != nil {
			t.Fatal(err)
		}
		purged := 0
		err := db.Letters.Scan(t.Context(), func(l *state.Letter) error {
			if l.IsPurged() && l.Time.Equal(added) {
				purged++
			}
			return nil
		})
		if purged != n || err != nil {
			t.Fatalf("got %d purged letters with their own time and %v, want %d", purged, err, n)
		}
	}
}

func TestPostgresStateConforms(t *testing.T) {
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		statetest.Run(t, func(t *testing.T) statetest.Place {
			return statePlace(world.Bare(t, admin, "ENCODING LATIN1 LOCALE 'C' TEMPLATE template0", world.StateInPostgres(t)))
		})
	})
}

// fileWorld is a world with a file and state in Postgres, for the binary. Its fields are more YAML.
type fileWorld struct {
	*world.World
	database, table, state string
}

func newFileWorld(t *testing.T, admin string) *fileWorld {
	t.Helper()
	return &fileWorld{World: world.Bare(t, admin, "", world.StateInPostgres(t))}
}

// cli starts a command.
func (f *fileWorld) cli(args ...string) *world.Command {
	f.T.Helper()
	path := world.WriteFile(f.T, fmt.Sprintf(`
databases: [{name: shop, dsn: %q, slot: %s, publication: walferry, messages: {prefix: ""}, outbox: [{table: outbox, %s}], %s}]
sink: {file: %q}
state: {store: postgres, %s}
checkpoint: {interval: 100ms}
admin: {listen: ""}
`, f.Cfg.Databases[0].DSN.Reveal(), f.Prefix, f.table, f.database, f.Cfg.Sink.File, f.state))
	return world.Walferry(f.T, append(args, "--config", path)...)
}

// ends runs a command line, and checks its exit code and that it prints the texts. It returns standard output.
func (f *fileWorld) ends(line string, code int, texts ...string) string {
	f.T.Helper()
	stdout, stderr := f.cli(strings.Fields(line)...).Exit(code)
	for _, text := range texts {
		if !strings.Contains(stdout+stderr, text) {
			f.T.Errorf("`walferry %s` does not say %q", line, text)
		}
	}
	if f.T.Failed() {
		f.T.FailNow()
	}
	return stdout
}

// catchUp publishes everything that was written so far.
func (f *fileWorld) catchUp() {
	f.T.Helper()
	f.ends("run --until-lsn "+f.Postgres().WALEnd(), 0)
}

// fileHas waits until the file has exactly these payloads, separated by spaces.
func fileHas(w *world.World, want string) {
	w.T.Helper()
	world.Await(w.T, "the file to have "+want, func() error {
		if content, err := os.ReadFile(w.Cfg.Sink.File); err != nil || strings.Count(string(content), "\n") < len(strings.Fields(want)) {
			return fmt.Errorf("it has %q", content)
		}
		return nil
	})
	var got []string
	for _, r := range w.Records() {
		got = append(got, string(r.Value))
	}
	if strings.Join(got, " ") != want {
		w.T.Fatalf("the file has %s, want %s", got, want)
	}
}
