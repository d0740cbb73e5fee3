package main

import (
	"context"
	"io"
	"os"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
)

// minCheckTime is how long checkFile may take even with a shorter --timeout, which is meant for the waits of a command.
const minCheckTime = 30 * time.Second

// fileUse says what a command does with its file.
type fileUse struct {
	requires database.Requirement
	delivers bool          // the command may publish events, and then records them as delivered
	timeout  time.Duration // limits the check for database.OwnDeployment
}

// checkFile fails if a command may not use an entry of its file, and otherwise prints the warnings about it. A command calls it before it asks
// a question, publishes or changes anything.
func checkFile(ctx context.Context, cmd *command, cfg *config.Config, db config.Database, use fileUse) error {
	_, err := checkedFile(ctx, cmd, cfg, db, use)
	return err
}

// checkedFile is checkFile, and also returns the comparison.
func checkedFile(ctx context.Context, cmd *command, cfg *config.Config, db config.Database, use fileUse) (*database.FileCheck, error) {
	mustCompare := use.requires == database.OwnDeployment
	log := io.Writer(os.Stderr)
	if mustCompare {
		limited, cancel := context.WithTimeout(ctx, max(use.timeout, minCheckTime))
		defer cancel()
		ctx = limited
		log = io.Discard
	}
	opened := cmd.openLogging(log, cfg, db)
	check, err := database.CheckFile(ctx, opened, use.requires)
	excused := mustCompare && wiring.LacksAccess(err) // the command may be the one that restores the role or its rights
	if err != nil && !excused {
		return nil, bridge.Explain(db.Name, err)
	}
	if use.delivers {
		if err := checkDelivery(ctx, opened, &check); err != nil {
			return nil, bridge.Explain(db.Name, err)
		}
	}
	warn := sayTo(textErr(cmd), db.Name)
	for _, line := range check.Warnings() {
		warn(line)
	}
	if use.delivers && check.Elsewhere {
		warn("warning: events that this command publishes go to the destination in this file, and then count as delivered")
	}
	return &check, nil
}

// checkDelivery fails if the file has another destination than an instance that leads, or that will continue after a pause or a halt.
func checkDelivery(ctx context.Context, db database.DB, check *database.FileCheck) error {
	if check.Undeliverable != nil || check.UndeliverableAtRest == nil || db.Store == nil {
		return check.Undeliverable
	}

	values, instances, err := instance.Read(ctx, db)
	if err != nil {
		return err
	}
	isPaused := state.PauseOf(values, db.CheckpointKey()) != nil // the record of an instance lags
	rests := func(i instance.Instance) bool { return isPaused || i.Status.State == monitor.Failed }
	needsRepair := func(i instance.Instance) bool {
		return i.Status.State == monitor.InGap || i.Status.State == monitor.SlotLost
	}

	if live := instances.Live(); live.Find(rests) != nil && live.Find(needsRepair) == nil {
		return check.UndeliverableAtRest
	}
	return nil
}
