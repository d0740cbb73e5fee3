package setup

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
)

const reconnectAfter = 500 * time.Millisecond

// AwaitPostgres waits until Postgres accepts a connection, for a server or a proxy that starts at the same time as walferry. It fails at once
// if waiting cannot help, as with a wrong password. If ctx ends, it returns why the last complete attempt has failed.
func AwaitPostgres(ctx context.Context, db database.DB, say func(string)) error {
	var last error
	for {
		s := &target{DB: db}
		err := s.connectOwner(ctx)
		if err == nil {
			s.releaseOwner()
		}
		failure, failed := errors.AsType[*bridge.Error](bridge.Explain(db.Database.Name, err))
		switch {
		case !failed:
			return nil
		case isOver(ctx) && last != nil:
			return last
		case isOver(ctx), failure.Class != bridge.Retry:
			return failure
		case last == nil:
			say("waits for Postgres until --timeout: " + finding.Line(err))
		}
		last = failure
		wait.For(ctx, reconnectAfter)
		db.PG.Choice().Doubt()
	}
}

// isOver reports whether ctx has ended or its deadline has passed. A dialer compares the deadline with the clock itself, so it can give up
// before the context's timer has fired.
func isOver(ctx context.Context) bool {
	deadline, limited := ctx.Deadline()
	return ctx.Err() != nil || (limited && !time.Now().Before(deadline))
}
