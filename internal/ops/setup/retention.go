package setup

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/walferry/walferry/bridge"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/replication"
)

// ensureRetention creates the slot that retains WAL for replays, if one is configured, and says what can be replayed. Publishing does not need that
// slot, so a server without room for it is only a warning.
func (s *setup) ensureRetention(ctx context.Context) error {
	name := s.Database.RetentionSlot()
	if name == "" {
		return nil
	}
	switch created, err := wal.EnsureRetention(ctx, s.DB, s.conn, s.server, s.did); {
	case errors.Is(err, wal.ErrNoSpareSlot):
		s.did("warning: no WAL is kept for replays, because " + err.Error() + ". Then run `walferry init` again")
		return nil
	case err != nil:
		return err
	case !created:
		s.detail("slot " + name + " exists")
	case s.slot != nil && s.slot.Active:
		s.did("if retain is new in the configuration, run `walferry reload`: nothing advances slot " + name + " until then")
	}
	return s.describeRetention(ctx, name)
}

// describeRetention says how far back a replay reaches and what that costs, and warns of settings that are in its way.
func (s *setup) describeRetention(ctx context.Context, name string) error {
	slot, err := replication.ReadSlot(ctx, s.conn, name)
	if err != nil {
		return err
	}
	limits := s.Database.Retain
	size, age := limits.MaxBytes.String(), strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(limits.MaxAge.String())
	reach, cost := age+" or "+size+" of WAL, whichever is less", config.RetainCost(limits)
	switch {
	case limits.MaxBytes == 0:
		reach, cost = age, "disk for all WAL of that time"
	case limits.MaxAge == 0:
		reach = size + " of WAL"
	}
	s.detail(fmt.Sprintf("`walferry replay` reaches back %s, but not before %s", reach, slot.ConfirmedFlush))
	s.detail("that costs Postgres one more slot, and " + cost + " while walferry runs; retain in the configuration changes it")
	if err := bridge.RetentionRisk(slot, limits, bridge.RetainEvery); err != nil {
		s.did("warning: " + err.Error())
	}
	spare, err := s.ask(ctx, "spare slots", `/* walferry:spare */ select count(*) < current_setting('max_replication_slots')::int
		from pg_catalog.pg_replication_slots where not temporary`)
	if err == nil && !spare {
		s.did("warning: there is no spare slot, which `walferry replay` and `walferry repair` need while they run. " + wal.MoreSlots)
	}
	return err
}
