package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/ops/instance"
	"github.com/walferry/walferry/replication"
)

// A slot keeps WAL as soon as it exists, even if no bridge can start. So setup first tries what may fail afterwards. If it fails later
// all the same, it says that the slot exists. It does not drop it: the slot may have events by then, and its checkpoint may be written.

// rehearse opens the store as the first checkpoint will. Without a slot there is no bridge that this could fence. A backfill creates its slot last.
func (s *setup) rehearse(ctx context.Context) error {
	place := s.Store
	if s.slot != nil || s.backfill != nil || place == nil {
		return nil
	}
	return s.patiently(ctx, func(ctx context.Context) error {
		store, err := place.Acquire(ctx, s.server.SystemID)
		if err == nil {
			store.Close()
		}
		return err
	})
}

// reachBroker has the broker create what it needs. If that is nothing, the store is elsewhere and connects is true, it connects,
// because no other step does.
func (s *target) reachBroker(ctx context.Context, connects bool) error {
	b := s.Broker
	if prepared, ok := b.(broker.Prepared); ok {
		return prepared.Prepare(ctx, s.UsedTopics(), s.did)
	}
	if failure, failed := errors.AsType[*hint.Error](broker.Reach(ctx, b)); failed { // init may run before the queue exists, or with another role
		s.did(fmt.Sprintf("warning: %v (hint: %s)", failure, failure.Hint))
	}
	if _, remote := b.(broker.Readable); !remote || !connects || s.State.Store == "" {
		return nil
	}
	out, err := b.Open(ctx, s.Publishing())
	if err == nil {
		out.Close()
	}
	return err
}

// failure returns err as a *bridge.Error, whose hint also says whether an unfinished slot stays behind.
func (s *setup) failure(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	explained, ok := errors.AsType[*bridge.Error](err)
	if !ok {
		explained, _ = errors.AsType[*bridge.Error](bridge.Explain(s.Database.Name, err))
	}
	if match.Of[*replication.GapError](err) {
		if leader := instance.OtherLeader(ctx, s.DB, ""); leader != "" {
			explained.Hint = guard.IfCopy(leader) + ". Otherwise: " + explained.Hint
		}
	}
	if left := s.slotLeft(ctx); left != "" {
		if explained.Hint != "" {
			explained.Hint += ". "
		}
		explained.Hint += fmt.Sprintf("Slot %q %s, and makes Postgres keep WAL: run `walferry init` again to finish, or `walferry drop` to remove it", s.Database.Slot, left)
	}
	return explained
}

// slotLeft returns "exists", "may exist" or "". It asks on a new connection, because the failure may have ended ctx or the old one.
func (s *setup) slotLeft(ctx context.Context) string {
	if !s.unfinished {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	err := s.WithSQL(ctx, func(conn *pgx.Conn) error {
		_, err := replication.ReadSlot(ctx, conn, s.Database.Slot)
		return err
	})
	switch {
	case err == nil:
		return "exists"
	case errors.Is(err, replication.ErrNoSlot):
		return ""
	}
	return "may exist"
}
