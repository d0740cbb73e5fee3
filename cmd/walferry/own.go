package main

import (
	"context"
	"io"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
)

// checkOwnFile fails if an entry may be meant for another deployment than the one that has its name or slot. A command calls it before it
// deletes anything, or records rows as delivered.
func checkOwnFile(ctx context.Context, cfg *config.Config, db config.Database) error {
	return bridge.Explain(db.Name, database.PeekDifferences(ctx, optionsLogging(io.Discard, cfg, db)).Foreign())
}
