package wiring

import (
	"context"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/state/filestate"
	"github.com/walferry/walferry/internal/state/pgstate"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/internal/wiring/deployment"
	"github.com/walferry/walferry/sink/kafka"
	"github.com/walferry/walferry/sink/kafka/kafkabroker"
	"github.com/walferry/walferry/sink/kafka/kafkastate"
)

// Process opens the entries of one process, and has what they share. It outlives a reload of the configuration.
// Its copies share the same. With the zero value, each entry is on its own.
type Process struct {
	postgres *pg.Process
	kafka    kafkabroker.Shared
	letters  *kafkastate.Indexes

	// These are for the entries that this copy opens, and not for those that are reopened from them.
	watch    *pgstate.Watch       // set by WithWatch; if nil, each store gets its own
	topics   *kafka.Topics        // set by OpenForBridge
	clients  *kafkabroker.Clients // likewise; if nil, each Kafka client gets its own logger and dialer
	standIns *standIns            // set by WithStandIns
}

// NewProcess returns a Process, which the caller closes. It connects to nothing.
func NewProcess() Process {
	return Process{postgres: pg.NewProcess(), kafka: kafkabroker.NewShared(), letters: &kafkastate.Indexes{}}
}

// ProcessOf returns the Process that has opened db.
func ProcessOf(db database.DB) Process { return db.Process.(Process) }

// CloseIdle closes the idle connections to Postgres, except those of an entry from OpenToCheck.
func (p Process) CloseIdle() {
	if p.postgres != nil {
		pg.Client{Process: p.postgres}.CloseIdle()
	}
}

// Close ends the idle connections and the readers of the checkpoint topics, and releases the
// indexes of dead letters. p must come from NewProcess.
func (p Process) Close() {
	p.postgres.Close()
	p.kafka.Close()
	p.letters.Close()
}

// OpenEntry opens an entry of cfg for a command.
func (p Process) OpenEntry(cfg *config.Config, entry config.Database, log zerolog.Logger) database.DB {
	s := database.SettingsOf(cfg, entry, log)
	s.Use = pg.Command
	return p.Open(s)
}

// OpenToCheck is OpenEntry for an entry that is checked beside others, and logs nothing. Call PG.CloseIdle after the checks.
func (p Process) OpenToCheck(cfg *config.Config, entry config.Database) database.DB {
	s := database.SettingsOf(cfg, entry, zerolog.Nop())
	s.Use = pg.Command
	s.IdleOwner = entry.Name
	return p.Open(s)
}

// Open returns the database that s describes. It connects to nothing.
func (p Process) Open(s database.Settings) database.DB {
	if p.postgres == nil {
		p.postgres = pg.NewProcess()
	}
	kind := sourceOf(&s.Database)
	s.Traits = kind.traits
	db := database.DB{Settings: s, NewSource: kind.open, Classify: ClassifySink, ReadDeployment: deployment.Read}
	db.Process = Process{postgres: p.postgres, kafka: p.kafka, letters: p.letters}
	db.PG = s.Server(p.postgres)
	// The store needs the server, and the choice of a server may need the store.
	db.PG.Choose = func(ctx context.Context, choice *pg.Choice, all pg.Target, last pg.Answer) (pg.Answer, error) {
		return db.ChooseServer(ctx, choice, all, last)
	}
	o := opening{settings: s, server: db.PG, process: p}
	db.Broker = brokerOf(o)
	db.Store, db.Letters = stateOf(o)
	if s.CommandStore != nil {
		db.Store = s.CommandStore
	}
	if in := p.standIns; in != nil {
		db.Broker, db.Store, db.Letters = in.broker, in.store, in.letters
	} else if db.Store == nil && !s.Database.Polls() && config.IsFile(s.Sink.File) {
		db.Sidecar = filestate.Of(s.Sink.File)
	}
	db.Owners = []source.Owner{wal.New(db, s.Database.StateName()), poll.NewSource(db)}
	return db
}

// OpenForBridge is Open for a bridge. Its Kafka clients share one logger and one dialer, which remembers the reachable broker
// addresses, and its sinks note in topics what the brokers have acknowledged. For whyUnacknowledged, see kafkabroker.Clients.
func (p Process) OpenForBridge(s database.Settings, topics *kafka.Topics) (_ database.DB, whyUnacknowledged func(stalled bool) string) {
	p.clients = kafkabroker.NewClients(kafkaOptions(s))
	p.topics = topics
	return p.Open(s), p.clients.WhyUnacknowledged
}

// WithWatch returns a copy of p whose stores in Postgres share one connection for what they repeat: see state.Followed.
// It is for one entry.
func (p Process) WithWatch() Process {
	p.watch = &pgstate.Watch{}
	return p
}

// standIns take the place of what the configuration chooses.
type standIns struct {
	broker  broker.Broker
	store   state.Store
	letters state.Letters
}

// WithStandIns returns a copy of p whose entries use the given broker and state; for tests. store and letters may be nil.
func (p Process) WithStandIns(b broker.Broker, store state.Store, letters state.Letters) Process {
	p.standIns = &standIns{b, store, letters}
	return p
}
