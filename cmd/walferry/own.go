package main

import (
	"context"
	"io"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source/edit"
)

// checkOwnFile fails if an entry may be meant for another deployment than the one that has its name or slot. A command calls it before it
// deletes anything, or records rows as delivered.
func checkOwnFile(ctx context.Context, cfg *config.Config, db config.Database) error {
	return bridge.Explain(db.Name, peekDifferences(ctx, cfg, db).Foreign())
}

func peekDifferences(ctx context.Context, cfg *config.Config, db config.Database) edit.Differences {
	return database.PeekDifferences(ctx, optionsLogging(io.Discard, cfg, db))
}
