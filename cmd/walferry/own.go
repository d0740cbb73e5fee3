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

// minCheckTime is how long checkOwnFile may take even with a shorter --timeout, which is meant for the waits of a command.
const minCheckTime = 30 * time.Second

// checkOwnFile fails if an entry may be meant for another deployment than the one that has its name or slot, or if a server that could tell
// does not answer. A command calls it before it deletes anything, or records rows as delivered. Errors that last are left to the command,
// which may be the one that repairs them.
func checkOwnFile(ctx context.Context, cfg *config.Config, db config.Database, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, max(timeout, minCheckTime))
	defer cancel()
	differences, err := database.Compare(ctx, optionsLogging(io.Discard, cfg, db))
	if failure, ok := errors.AsType[*bridge.Error](bridge.Explain(db.Name, err)); ok && failure.Class == bridge.Retry {
		return failure
	}
	return bridge.Explain(db.Name, differences.Foreign())
}
