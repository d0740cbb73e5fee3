package setup

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

// slotCreator opens a replication connection, for what SQL cannot do with slots.
func (s *setup) slotCreator(ctx context.Context) (*replication.SlotCreator, error) {
	cfg, err := s.ServerConfig(ctx)
	if err != nil {
		return nil, err
	}
	creator, err := replication.NewSlotCreator(ctx, cfg, s.server)
	if err == nil {
		creator.WithoutFailover = s.Database.SlotWithoutFailover
	}
	return creator, err
}

// endFailover applies slot_without_failover to slots that were created before it was set. They keep their positions. Without the option,
// slots stay as they are: somebody else may have made them.
func (s *setup) endFailover(ctx context.Context) error {
	if !s.Database.SlotWithoutFailover {
		return nil
	}
	for _, name := range []string{s.Database.Slot, s.Database.RetentionName()} {
		if err := s.endFailoverOf(ctx, name); err != nil && !errors.Is(err, replication.ErrNoSlot) {
			return err
		}
	}
	return nil
}

func (s *setup) endFailoverOf(ctx context.Context, name string) error {
	failover, err := replication.ReadFailover(ctx, s.conn, name)
	if err != nil || !failover.On {
		return err
	}
	slot, err := replication.ReadSlot(ctx, s.conn, name)
	if err != nil {
		return err
	}
	if slot.Active {
		return hint.Errorf("stop every walferry, and run `walferry init` again", "failover of slot %q cannot be turned off while it is read by %s", name, slot.Holder)
	}
	creator, err := s.slotCreator(ctx)
	if err != nil {
		return err
	}
	defer creator.Close(ctx)
	if err = creator.SetFailover(ctx, name); err == nil {
		s.did("turned failover off for slot " + name)
	}
	return err
}
