package main

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
)

// checkOwnFile fails if an entry may be meant for another deployment than the one that has its name or slot, or if a server that could tell
// does not answer. A command calls it before it deletes anything, or records rows as delivered. Errors that last are left to the command,
// which may be the one that repairs them.
func checkOwnFile(ctx context.Context, cfg *config.Config, db config.Database, timeout time.Duration) error {
	ctx, cancel := withLimit(ctx, timeout)
	defer cancel()
	differences, err := database.Compare(ctx, optionsLogging(io.Discard, cfg, db))
	if failure, ok := errors.AsType[*bridge.Error](bridge.Explain(db.Name, err)); ok && failure.Class == bridge.Retry {
		return failure
	}
	return bridge.Explain(db.Name, differences.Foreign())
}
