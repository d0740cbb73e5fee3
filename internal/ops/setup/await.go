package setup

import (
	"context"
	"errors"
	"time"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/wait"
)

const reconnectAfter = 500 * time.Millisecond

// AwaitPostgres waits until Postgres accepts a connection, for a server or a proxy that starts at the same time as walferry. It fails at once
// if waiting cannot help, as with a wrong password. If ctx ends, it returns why the last complete attempt has failed.
func AwaitPostgres(ctx context.Context, o database.DB, say func(string)) error {
	var last error
	for {
		s := &target{DB: o}
		err := s.connectOwner(ctx)
		s.close(ctx)
		failure, failed := errors.AsType[*bridge.Error](bridge.Explain(o.Database.Name, err))
		switch {
		case !failed:
			return nil
		case ctx.Err() != nil && last != nil:
			return last
		case ctx.Err() != nil, failure.Class != bridge.Retry:
			return failure
		case last == nil:
			say("waits for Postgres until --timeout: " + finding.Line(err))
		}
		last = failure
		wait.For(ctx, reconnectAfter)
	}
}
