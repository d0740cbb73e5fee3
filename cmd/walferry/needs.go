package main

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands/dlq"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/wiring"
)

// need says why a command cannot work with a database of the configuration, or returns nil.
type need func(database.DB) error

// check returns the databases that the command can work with, and why it cannot work with the first of the others.
func (needs need) check(cfg *config.Config, databases []config.Database) (able []config.Database, first error) {
	differ := slices.ContainsFunc(cfg.Databases, config.HasOwnSections)
	for _, db := range databases {
		switch err := needs(abilities(cfg, db)); {
		case err == nil:
			able = append(able, db)
		case first != nil:
		case differ:
			first = &configError{fmt.Errorf("database %s: %w", db.Name, err)}
		default:
			first = &configError{err}
		}
	}
	return able, first
}

// some returns the databases that the command can work with, and names the others. It fails only if there is none.
func (needs need) some(cmd *command, cfg *config.Config, databases []config.Database) ([]config.Database, error) {
	able, err := needs.check(cfg, databases)
	if len(able) == 0 {
		return nil, err
	}
	for _, db := range databases {
		if err := needs(abilities(cfg, db)); err != nil {
			printf(textErr(cmd), "left out: database %s: %v\n", db.Name, err)
		}
	}
	return able, nil
}

func needsNothing(database.DB) error { return nil }

// needsState asks for a place that can keep checkpoints and dead letters.
func needsState(db database.DB) error {
	if db.Letters == nil {
		return errors.New("this needs Kafka or `state: {store: postgres}`, but the configuration has sink.file alone: there is no store for checkpoints and dead letters")
	}
	return nil
}

// needsCheckpoint is needsState for a command that can also work with the checkpoint beside a file.
func needsCheckpoint(db database.DB) error {
	if db.Sidecar != "" {
		return nil
	}
	return needsState(db)
}

func needsStateIf(needed bool) need {
	if needed {
		return needsState
	}
	return needsNothing
}

// needsProbeIf asks for a broker that takes a test event.
func needsProbeIf(needed bool) need {
	return func(db database.DB) error {
		if _, ok := db.Broker.(broker.Probed); needed && !ok {
			return errors.New("--send-test-event does not work with " + db.Sink.Name() + ", which is checked without an event")
		}
		return nil
	}
}

// needsKafkaFor asks for Kafka. what is the reason, such as "it reads the topics of Debezium".
func needsKafkaFor(what string) need {
	return func(db database.DB) error {
		if err := needsTopics(db); err != nil || db.Sink.IsKafka() {
			return err
		}
		return errors.New("this does not work with " + db.Sink.Name() + ": " + what)
	}
}

// needsConsumers asks for a broker of the package consume.
func needsConsumers(db database.DB) error {
	if _, ok := db.Broker.(broker.Consumed); !ok {
		return cmp.Or(needsTopics(db), dlq.ErrNoConsumers)
	}
	return nil
}

// needsTopics asks for a broker that can be read back.
func needsTopics(db database.DB) error {
	b := db.Broker
	if _, ok := b.(broker.Readable); !ok {
		return errors.New("this reads events back, which is not possible with " + b.Traits().Name + ": there are no topics to read")
	}
	return nil
}

// hasLSNs reports whether the events of a database come from the WAL, and so have a place in it.
func hasLSNs(db config.Database) bool { return !wiring.TraitsOf(db).ReadsTables }

// needsWAL refuses a database with source: poll. instead says what polling has in the place of the command.
func needsWAL(db config.Database, instead string) error {
	if hasLSNs(db) {
		return nil
	}
	return &configError{fmt.Errorf("database %s: this needs the WAL, but the configuration has source: poll (hint: %s)", db.Name, instead)}
}

const (
	replayRows    = "`walferry replay --from-table` replays the rows that the tables still hold, all or with --since"
	noCheckpoints = "polling has no checkpoints. `walferry status` shows its progress, and " + replayRows
)
