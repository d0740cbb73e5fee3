package wiring

import (
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/state/pgstate"
)

func open(t *testing.T, destination string) database.DB {
	t.Helper()
	cfg, err := config.Parse("test.yaml", []byte(`
databases:
  - {name: shop, dsn: "postgres://walferry@127.0.0.1/shop", slot: s, publication: p, outbox: [{table: public.outbox}]}
`+destination), nil)
	if err != nil {
		t.Fatal(err)
	}
	return Process{}.OpenEntry(cfg, cfg.Databases[0], zerolog.Nop())
}

// The place of the dead letters is stored with the proof of delivery. Another text would withdraw that proof at an upgrade.
func TestEachBrokerHasTheReleasedPlaces(t *testing.T) {
	const (
		kafka  = `kafka: {brokers: ["localhost:9092"]}` + "\n"
		schema = "schema walferry_state"
		table  = "table walferry_state.dead_letters"
	)
	opened := map[string]bool{}
	for _, c := range []struct{ destination, store, letters string }{
		{kafka, "topic walferry.checkpoints", "topic walferry.dead-letters"},
		{kafka + `checkpoint: {topic: ""}`, "", "topic walferry.dead-letters"},
		{kafka + `state: {store: postgres}`, schema, table},
		{kafka + `state: {store: postgres, dsn: "postgres://walferry@127.0.0.1/state"}`, schema + " of state.dsn", table + " of state.dsn"},
		{`sink: {nats: {url: "nats://localhost:4222"}}`, "bucket walferry_checkpoints", "stream walferry_dead_letters"},
		{`sink: {rabbitmq: {url: "amqp://walferry@localhost"}}`, schema, table},
		{`sink: {webhook: {url: "http://localhost", secret: whsec_AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA}}`, schema, table},
		{`sink: {sqs: {url: "http://localhost/000000000000/events.fifo"}}`, schema, table},
		{`sink: {sns: {arn: "arn:aws:sns:eu-west-1:000000000000:events"}}`, schema, table},
		{`sink: {file: events.jsonl}`, "", ""},
	} {
		db := open(t, c.destination)
		opened[config.SinkKey(db.Sink)] = true
		var store, letters string
		if db.Store != nil {
			store = db.Store.Place()
		}
		if db.Letters != nil {
			letters = db.Letters.PlaceID()
		}
		if store != c.store || letters != c.letters {
			t.Errorf("%s: got %q and %q, want %q and %q", c.destination, store, letters, c.store, c.letters)
		}
	}
	for _, kind := range brokerKinds() {
		if !opened[kind.key] {
			t.Errorf("sink.%s has no case", kind.key)
		}
	}
}

func TestAReopenedDatabaseHasItsOwnStore(t *testing.T) {
	db := open(t, `sink: {rabbitmq: {url: "amqp://walferry@localhost"}}`)
	admin := &pgx.ConnConfig{}
	reopened := db.Reopen(func(s *database.Settings) { s.Admin = admin })

	before := db.Store.(pgstate.Store)
	after := reopened.Store.(pgstate.Store)
	if db.Admin != nil || before.Admin != nil || after.Admin != admin {
		t.Errorf("the stores log in with %p and %p, want only the second with %p", before.Admin, after.Admin, admin)
	}
	if before.Watch == after.Watch {
		t.Error("the two stores share the connection of their watch")
	}
}
