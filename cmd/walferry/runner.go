package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
)

// noLimit is the timeout of forEach for a command that limits each of its waits itself.
const noLimit time.Duration = 0

// errInterrupted is in the error of forEach if a signal has kept it from finishing.
var errInterrupted = errors.New("interrupted")

// forEach calls do for one database after the other, and returns all errors. A database that fails must not hide the others, so only a
// signal ends the loop early, and each call has the whole timeout for itself. The caller prints the results that it has, also after an error.
func forEach(cmd *command, databases []config.Database, timeout time.Duration, do func(context.Context, config.Database) error) error {
	signalled, stop := untilSignalled(cmd.Context())
	defer stop()
	var failures []error
	for i, db := range databases {
		if signalled.Err() != nil {
			failures = append(failures, fmt.Errorf("%w before %s", errInterrupted, finding.Some(config.Names(databases[i:]))))
			break
		}
		ctx, cancel := withLimit(signalled, timeout)
		previous := cmd.advisor.turnTo(db.Name)
		err := do(ctx, db)
		cmd.entries.CloseIdle()
		cmd.advisor.turnTo(previous)
		cancel()
		if err != nil {
			failures = append(failures, &databaseError{database: db.Name, err: err, interrupted: signalled.Err() != nil})
		}
	}
	return errors.Join(failures...)
}

// databaseError is the failure of a command for one database.
type databaseError struct {
	database    string
	err         error
	interrupted bool
}

// Error names the database once.
func (e *databaseError) Error() string {
	prefix := "database " + e.database + ": "
	return prefix + strings.TrimPrefix(e.err.Error(), prefix)
}

func (e *databaseError) Unwrap() error { return e.err }

// Is matches errInterrupted if the failure followed a signal.
func (e *databaseError) Is(target error) bool { return e.interrupted && target == errInterrupted }
