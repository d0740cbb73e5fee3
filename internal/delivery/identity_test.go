package delivery

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink/kafka/kafkastate"
)

func options(t testing.TB, outbox string) database.DB {
	t.Helper()
	cfg, err := config.Parse("test.yaml", []byte(`{kafka: {brokers: ["127.0.0.1:9092"]},
  databases: [{name: shop, dsn: "host=127.0.0.1", slot: s, publication: p, outbox: [{table: outbox, `+outbox+`}]}]}`), os.LookupEnv)
	if err != nil {
		t.Fatal(err)
	}
	return database.DB{
		Settings: database.Settings{Database: cfg.Databases[0], Kafka: cfg.Kafka, Sink: cfg.Sink, Checkpoint: cfg.Checkpoint},
		Letters:  kafkastate.Letters{Topic: cfg.Kafka.DeadLetterTopic},
	}
}

func TestIdentitiesDiffer(t *testing.T) {
	namer, seen := NewNamer(options(t, "topic: t")), map[Digest]bool{}
	for _, parts := range [][4]string{
		{"t", "k", "i"},
		{"tk", "", "i"},
		{"t", "ki", ""},
		{"", "tk", "i"},
		{"t", "k", "j"},
		{"u", "k", "i"},
		{"t", "l", "i"},
		{"t", "k", "i", "value"},
		{"t", "k", "i", "NULL"},
	} {
		m := &route.Message{Topic: parts[0], Key: []byte(parts[1]), Value: []byte(parts[3])}
		m.Add(event.HeaderID, []byte(parts[2]))
		if parts[3] == "NULL" {
			m.Value = nil
		}
		id := namer.Identity(m)
		if seen[id] {
			t.Errorf("%q: %x is somebody else's", parts, id)
		}
		seen[id] = true
	}
}
