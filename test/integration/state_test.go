package integration

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/statetest"
	"github.com/walferry/walferry/internal/wiring"
)

// stateInPostgres makes a world's bridges write to a file, with their state in the world's database.
func stateInPostgres(t *testing.T) func(*config.Config) {
	return func(cfg *config.Config) {
		toFile(t)(cfg)
		cfg.State.Store, cfg.Checkpoint.Interval = config.StorePostgres, 100*time.Millisecond
	}
}

func (w *world) statePlace() statetest.Place {
	database := func(suffix string) statetest.Database {
		o := w.wiring()
		o.Database.Slot += suffix
		return statetest.Database{
			Name: o.Database.Name, Key: o.CheckpointKey(),
			Store: wiring.State(o), Letters: wiring.Letters(o), Broker: wiring.Broker(o), Sink: wiring.Publishing(o),
		}
	}
	return statetest.Place{Database: database(""), Neighbor: database("2"), Published: func() int { return len(w.records()) }}
}

func TestKafkaStateConforms(t *testing.T) {
	statetest.Run(t, func(t *testing.T) statetest.Place {
		w := bareWorld(t, newest(t), "", nil)
		w.cfg.Checkpoint.Topic, w.cfg.Kafka.DeadLetterTopic = w.prefix+"-checkpoints", w.prefix+"-letters"
		return w.statePlace()
	})
}

func TestPostgresStateConforms(t *testing.T) {
	onOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		statetest.Run(t, func(t *testing.T) statetest.Place {
			return bareWorld(t, admin, "ENCODING LATIN1 LOCALE 'C' TEMPLATE template0", stateInPostgres(t)).statePlace()
		})
	})
}

// fileWorld is a world with a file and state in Postgres, for the binary. Its fields are more YAML.
type fileWorld struct {
	*world
	database, table, state string
}

func newFileWorld(t *testing.T, admin string) *fileWorld {
	t.Helper()
	return &fileWorld{world: bareWorld(t, admin, "", stateInPostgres(t))}
}

// cli starts a command.
func (f *fileWorld) cli(args ...string) *command {
	f.t.Helper()
	path := writeFile(f.t, fmt.Sprintf(`
databases: [{name: shop, dsn: %q, slot: %s, publication: walferry, messages: {prefix: ""}, outbox: [{table: outbox, %s}], %s}]
sink: {file: %q}
state: {store: postgres, %s}
checkpoint: {interval: 100ms}
admin: {listen: ""}
`, f.cfg.Databases[0].DSN.Reveal(), f.prefix, f.table, f.database, f.cfg.Sink.File, f.state))
	return walferry(f.t, append(args, "--config", path)...)
}

// ends runs a command line, and checks its exit code and that it prints the texts. It returns standard output.
func (f *fileWorld) ends(line string, code int, texts ...string) string {
	f.t.Helper()
	stdout, stderr := f.cli(strings.Fields(line)...).exit(code)
	for _, text := range texts {
		if !strings.Contains(stdout+stderr, text) {
			f.t.Errorf("`walferry %s` does not say %q", line, text)
		}
	}
	if f.t.Failed() {
		f.t.FailNow()
	}
	return stdout
}

// catchUp publishes everything that was written so far.
func (f *fileWorld) catchUp() {
	f.t.Helper()
	f.ends("run --until-lsn "+f.walEnd(), 0)
}

// fileHas waits until the file has exactly these payloads, separated by spaces.
func (w *world) fileHas(want string) {
	w.t.Helper()
	await(w.t, "the file to have "+want, func() error {
		if content, err := os.ReadFile(w.cfg.Sink.File); err != nil || strings.Count(string(content), "\n") < len(strings.Fields(want)) {
			return fmt.Errorf("it has %q", content)
		}
		return nil
	})
	var got []string
	for _, r := range w.records() {
		got = append(got, string(r.Value))
	}
	if strings.Join(got, " ") != want {
		w.t.Fatalf("the file has %s, want %s", got, want)
	}
}
