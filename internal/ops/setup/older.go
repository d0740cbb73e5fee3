package setup

import (
	"context"
	"errors"
	"fmt"

	"github.com/walferry/walferry/internal/impl/source/wal"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/replication"
)

// checkSlotAge refuses a slot that existed before, and cannot be read with the publication. It does not renew the slot: that would give up its logical
// messages, and the slot may be that of Patroni or of another reader.
func (s *setup) checkSlotAge(ctx context.Context) error {
	if s.slot == nil {
		return nil
	}
	err := wal.CheckSlotAge(ctx, s.DB, s.needsCheckpoint || s.newPublication)
	switch unchecked := errors.Is(err, wal.ErrUnchecked); {
	case unchecked && s.newPublication:
		err = hint.OlderSlot("slot %q is older than publication %q, which was created just now", s.slot.Name, s.Database.Publication)
	case unchecked:
		s.did("warning: " + err.Error())
		return nil
	case !errors.Is(err, hint.ErrOlderSlot):
		return err
	}
	if !s.needsCheckpoint {
		return err
	}
	return hint.Errorf(fmt.Sprintf("SELECT pg_catalog.pg_drop_replication_slot(%s); -- if nobody else needs it. Then run `walferry init` again. "+
		"If Patroni creates the slot again meanwhile, `walferry repair` publishes the older rows", replication.QuoteLiteral(s.slot.Name)), "%v", err)
}
