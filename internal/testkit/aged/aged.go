// Package aged makes the deployment of a site.Site old and crowded. Call its functions after `walferry init`, while no bridge runs.
package aged

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/wiring"
)

const week = 7 * 24 * time.Hour

// Fill gives each database with a checkpoint what its store has after a year: a full index, the deletions of the last day, and a saved checkpoint
// for each week. It also adds so many databases of another cluster, each with an index and saved checkpoints. JetStream takes
// a round trip for each value, so there all but one of them have only a checkpoint.
func Fill(s *site.Site, others int) {
	s.T.Helper()
	FillFor(s.T, load(s), others)
}

// FillFor is Fill for the deployment of a configuration.
func FillFor(t testing.TB, cfg *config.Config, others int) {
	t.Helper()
	ctx := t.Context()
	process := wiring.NewProcess()
	defer process.Close()
	write := func(db database.DB, systemID string, values state.Values) {
		store, err := db.Store.Acquire(ctx, systemID)
		check(t, err)
		defer store.Close()
		check(t, store.Write(ctx, values))
	}

	for _, entry := range cfg.Databases {
		db := process.OpenEntry(cfg, entry, zerolog.Nop())
		c, err := db.ReadCheckpoint(ctx)
		check(t, err)
		if c == nil { // it polls
			continue
		}
		values := state.Values{}
		for age := time.Minute; age < 24*time.Hour; age += time.Minute {
			values[IndexKey(db.CheckpointKey(), c.Time.Add(-age))] = nil
		}
		maps.Copy(values, yearOf(t, db.CheckpointKey(), *c))
		write(db, c.SystemID, values)
	}
	for i := range others {
		entry := cfg.Databases[0]
		entry.Name = fmt.Sprintf("%s_other%d", entry.Name, i)
		entry.Slot = entry.Name
		db := process.OpenEntry(cfg, entry, zerolog.Nop())
		c := checkpoint.Checkpoint{Version: 1, SystemID: "7000000000000000001", Timeline: 1, Pos: 1 << 40, Time: time.Now(), Snapshot: "900000000:900000000:"}
		values := state.Values{}
		if slow := cfg.Sink.NATS.IsSet(); i == 0 || !slow {
			values = yearOf(t, db.CheckpointKey(), c)
		}
		values[db.CheckpointKey()] = encode(t, c)
		write(db, c.SystemID, values)
	}
}

// Enlarge stores a random value of so many bytes beside the first checkpoint, which makes each whole read conspicuous.
func Enlarge(s *site.Site, bytes int) {
	s.T.Helper()
	cfg := load(s)
	db := open(cfg, cfg.Databases[0])
	value := make([]byte, bytes)
	_, _ = rand.Read(value) // it never fails
	s.Check(state.Put(s.T.Context(), db.Store, state.AsideKey(value).Of(db.CheckpointKey()), value))
}

// IndexKey returns the key of an entry in the index of a checkpoint.
func IndexKey(base string, at time.Time) string {
	return base + "/t/" + at.UTC().Format("2006-01-02T15:04Z")
}

// yearOf returns the index and the saved checkpoints of a database that has stood at c for a year.
func yearOf(t testing.TB, base string, c checkpoint.Checkpoint) state.Values {
	values := state.Values{}
	now := c.Time
	for age := time.Minute; age < week; age += time.Minute {
		c.Time = now.Add(-age)
		if age <= 2*time.Hour || c.Time.Minute()%10 == 0 {
			values[IndexKey(base, c.Time)] = encode(t, c.Entry())
		}
	}
	for age := week; age <= 52*week; age += week {
		c.Time = now.Add(-age)
		values[checkpoint.SavedKey(base, "deploy-"+c.Time.Format(time.DateOnly))] = encode(t, c)
	}
	return values
}

// Lengthen appends about so many bytes to a checkpoint topic in Kafka, as copies of the first database's checkpoint. A bridge writes each
// checkpoint in a batch of its own, but a higher perBatch is much quicker.
func Lengthen(s *site.Site, bytes, perBatch int) {
	s.T.Helper()
	const batchHeader, recordHeader = 61, 10
	cfg := load(s)
	db := open(cfg, cfg.Databases[0])
	values, err := db.Store.Read(s.T.Context())
	s.Check(err)
	key := db.CheckpointKey()
	batchBytes := batchHeader + perBatch*(recordHeader+len(key)+len(values[key]))
	Append(s, bytes/batchBytes*perBatch, max(batchBytes+batchHeader, 512), func(int) (string, []byte) { return key, values[key] })
}

// Append writes n records to a checkpoint topic in Kafka. It fences nobody, so a bridge may run.
func Append(s *site.Site, n, batchBytes int, record func(i int) (key string, value []byte)) {
	s.T.Helper()
	cfg := load(s)
	client, err := kgo.NewClient(kgo.SeedBrokers(cfg.Kafka.Brokers...), kgo.DefaultProduceTopic(cfg.Checkpoint.Topic),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(int32(batchBytes)))
	s.Check(err)
	defer client.Close()
	produced := kgo.AbortingFirstErrPromise(client)
	for i := range n {
		key, value := record(i)
		client.Produce(s.T.Context(), kgo.KeySliceRecord([]byte(key), value), produced.Promise())
	}
	s.Check(produced.Err())
}

func load(s *site.Site) *config.Config {
	text, err := os.ReadFile(s.Path)
	s.Check(err)
	cfg, err := config.Parse(s.Path, text, func(name string) (string, bool) {
		for _, variable := range s.Env {
			if value, ok := strings.CutPrefix(variable, name+"="); ok {
				return value, true
			}
		}
		return "127.0.0.1:1", true // the address of the admin server, which each process gets anew
	})
	s.Check(err)
	return cfg
}

func open(cfg *config.Config, entry config.Database) database.DB {
	return wiring.Process{}.OpenEntry(cfg, entry, zerolog.Nop())
}

func encode(t testing.TB, c checkpoint.Checkpoint) []byte {
	value, err := json.Marshal(c)
	check(t, err)
	return value
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
