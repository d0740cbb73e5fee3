package main

import (
	"context"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/quote"
)

// afterInit finds the one step with which `walferry init` ends.
type afterInit struct {
	adoptsSlot bool

	hasSlots    bool
	needsRepair bool
	needsPerson bool // a check has failed for a reason that no repair corrects
}

// inspect runs the checks of a start on a database with a slot, and warns if one fails. That nothing is missing is not enough: a table that
// was created again has left a gap. Polling needs no such call, because its setup fails at a gap.
func (a *afterInit) inspect(ctx context.Context, db database.DB, timeout time.Duration, say func(string)) {
	ctx, stop := withLimit(ctx, timeout)
	defer stop()
	a.hasSlots = true
	db.AdoptSlot = a.adoptsSlot
	damage, err := database.Inspect(ctx, db)
	if damage == nil && err == nil {
		err = database.CheckNotRestored(ctx, db)
	}
	switch {
	case err != nil:
		a.needsPerson = true
		name := db.Database.Name
		say("warning: walferry may not start: " + strings.TrimPrefix(quote.Error(bridge.Explain(name, err)), "database "+name+": "))
	case damage == nil:
	case a.adoptsSlot && match.Of[*database.NoCheckpointError](damage.Cause): // the next leader writes it
	default:
		a.needsRepair = true
		say("warning: walferry cannot start: " + damage.Cause.Error())
	}
}

func (a *afterInit) step() string {
	step := "start or reload `walferry run`"
	switch {
	case a.needsPerson:
		return "follow the hint of the warning. Until walferry runs, Postgres keeps all WAL"
	case a.needsRepair:
		return "`walferry repair`. Until walferry runs, Postgres keeps all WAL"
	case a.adoptsSlot:
		step = "start `walferry run --adopt-slot`"
	}
	if a.hasSlots {
		step += ". While it does not run, Postgres keeps all WAL"
	}
	return step
}
