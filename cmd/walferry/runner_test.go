package main

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/config"
)

func TestEachDatabaseHasItsOwnTimeout(t *testing.T) {
	cmd := newProcess().newCommand(&cobra.Command{})
	cmd.SetContext(t.Context())
	var deadlines []time.Time
	err := forEach(cmd, []config.Database{{Name: "a"}, {Name: "b"}}, time.Millisecond, func(ctx context.Context, db config.Database) error {
		<-ctx.Done()
		deadline, _ := ctx.Deadline()
		deadlines = append(deadlines, deadline)
		if db.Name == "a" {
			return errors.New("silent")
		}
		return &bridge.Error{Database: db.Name, Class: bridge.Gap, Err: errors.New("gap")}
	})
	if len(deadlines) != 2 || !deadlines[1].After(deadlines[0]) {
		t.Errorf("got the deadlines %v, want one after the other", deadlines)
	}
	if want := "database a: silent\ndatabase b: gap"; err.Error() != want || exitCode(err) != 67 {
		t.Errorf("got %q with exit code %d, want %q and 67", err, exitCode(err), want)
	}
}

func TestAnInterruptionLeavesOutTheOtherDatabases(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	cmd := newProcess().newCommand(&cobra.Command{})
	cmd.SetContext(ctx)
	calls := 0
	err := forEach(cmd, []config.Database{{Name: "a"}, {Name: "b"}}, noLimit, func(context.Context, config.Database) error {
		calls++
		interrupt()
		return nil
	})
	if calls != 1 || !errors.Is(err, errInterrupted) {
		t.Errorf("got %d calls and %v, want one call and an interruption", calls, err)
	}
}
