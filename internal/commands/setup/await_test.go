package setup

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/testkit/servers"
)

// lateTimer is a context whose deadline can pass before it ends, as on a busy machine.
type lateTimer struct {
	context.Context
	deadline time.Time
}

func (c *lateTimer) Deadline() (time.Time, bool) { return c.deadline, !c.deadline.IsZero() }

func TestAnAttemptAfterTheDeadlineDoesNotHideTheCause(t *testing.T) {
	parent, cancel := context.WithCancel(t.Context())
	defer cancel()
	ctx := &lateTimer{Context: parent}
	afterFirstAttempt := func(string) {
		ctx.deadline = time.Now()
		time.AfterFunc(2*reconnectAfter, cancel)
	}
	dsn := "postgres://walferry@" + servers.FreeAddr(t) + "/shop"
	var db database.DB
	db.Database = config.Database{Name: "shop", DSN: config.Secret(dsn)}
	db.PG = db.Server(pg.NewProcess())
	if err := AwaitPostgres(ctx, db, afterFirstAttempt); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("got %v, want that the connection was refused", err)
	}
}
