// Package wiring chooses the broker, the store and the source of a database by its configuration. No other package does, and nothing below
// the bridge imports this one.
package wiring

import (
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/source/poll"
	"github.com/walferry/walferry/internal/source/wal"
)

// Open returns the database that o describes. It connects to nothing.
func Open(o Options) database.DB {
	s := o.settings()
	db := database.DB{Settings: s, Broker: o.broker(), Store: o.store(), Letters: o.letters(), NewSource: sourceOf(o).open, Classify: ClassifySink}
	db.Owners = []source.Owner{wal.New(db, s.Database.StateName()), poll.New(db)}
	return db
}

// sourceKind is one kind of source.
type sourceKind struct {
	traits source.Traits
	open   func(database.DB) source.Source
}

func sourceOf(o Options) sourceKind {
	if o.Database.Polls() {
		return sourceKind{source.Traits{Pooled: true, ReadsTables: true}, func(db database.DB) source.Source { return poll.New(db) }}
	}
	return sourceKind{open: func(db database.DB) source.Source { return wal.New(db, db.Database.Slot) }}
}
