package main

import (
	"context"
	"io"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/impl/wiring"
)

// minCheckTime is how long checkOwnFile may take even with a shorter --timeout, which is meant for the waits of a command.
const minCheckTime = 30 * time.Second

// checkOwnFile fails if an entry may be meant for another deployment than the one that has its name or slot, or if that cannot be found out.
// A command calls it before it deletes anything, or records rows as delivered. A missing role or right is left to the command, which may be the one
// that restores it.
func checkOwnFile(ctx context.Context, cfg *config.Config, db config.Database, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, max(timeout, minCheckTime))
	defer cancel()
	differences, err := database.Compare(ctx, optionsLogging(io.Discard, cfg, db))
	if err != nil && !wiring.LacksAccess(err) {
		return bridge.Explain(db.Name, err)
	}
	return bridge.Explain(db.Name, differences.Foreign())
}
