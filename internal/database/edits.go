package database

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
)

// FileOf returns the configuration's side of configchange.Compare.
func FileOf(db DB) configchange.File {
	entry := db.Database
	entry.Outbox = db.ConfiguredOutbox()
	entry.OwnSections = config.OwnSections{}
	alone := config.Config{Databases: []config.Database{entry}, Kafka: db.Kafka, Sink: db.Sink, State: db.State, Checkpoint: db.Checkpoint}
	if db.ExactlyOnce {
		alone.Delivery = "exactly_once"
	}
	var deletes []string
	for _, t := range entry.Outbox {
		if t.Progress.By == config.ByDelete {
			deletes = append(deletes, t.Table)
		}
	}
	return configchange.File{
		Name: entry.Name, Slot: entry.Slot, Publication: entry.Publication, Polls: entry.Polls(), Sources: db.Sources(), Deletes: deletes,
		HasStore: db.Store != nil, Letters: LettersPlace(db), Record: configchange.NewRecord(alone), AdoptSlot: db.AdoptSlot, AcceptGap: db.AcceptGap,
	}
}

// LettersPlace returns state.Letters.PlaceID, or "" if dead letters are kept nowhere.
func LettersPlace(db DB) string {
	if db.Letters == nil || db.Letters.PlaceID() == state.NoTopic {
		return ""
	}
	return db.Letters.PlaceID()
}

// CompareOn returns how the configuration differs from the deployment that exists. It changes nothing.
func CompareOn(ctx context.Context, db DB, conn *pgx.Conn) (configchange.Differences, error) {
	found, err := db.ReadDeployment(ctx, db, conn)
	if err != nil {
		return nil, err
	}
	return configchange.Compare(FileOf(db), found), nil
}

// Compare is CompareOn with a connection of its own.
func Compare(ctx context.Context, db DB) (differences configchange.Differences, err error) {
	err = db.PG.With(ctx, func(conn *pgx.Conn) error {
		differences, err = CompareOn(ctx, db, conn)
		return err
	})
	return differences, err
}

// PeekDifferences is Compare for a command that changes nothing, and reports errors itself. It finds none if a server cannot tell soon.
func PeekDifferences(ctx context.Context, db DB) configchange.Differences {
	ctx, cancel := withOwnerTimeout(ctx)
	defer cancel()
	differences, _ := Compare(ctx, db)
	return differences
}
