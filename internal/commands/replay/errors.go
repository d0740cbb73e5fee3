package replay

import (
	"context"
	"errors"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// fromTable is the advice shown to the user when the requested events are no longer in the WAL.
const fromTable = "add --from-table to the same replay command, to read its range from the rows that the outbox tables still hold"

// replayError gives err a hint that suits a replay. The usual hints suggest slot recovery or dead letters, and neither applies to a replay.
func replayError(db *database.DB, err error) error {
	if wal.IsOlderSlot(err) { // the usual advice is for the slot of the bridge
		return hint.Errorf("this part of the WAL cannot be replayed: "+fromTable, "%v", err)
	}
	if lost, ok := errors.AsType[*replication.SlotLostError](wal.LostIfRemoved(db.Database.RetentionSlot(), err)); ok {
		return hint.Errorf("a walferry that streams replaces it, and so does `walferry init`. If they keep it, drop it first with pg_drop_replication_slot. "+
			"For earlier events, "+fromTable,
			"retention slot %q is lost (%s)", lost.Slot, lost.Reason)
	}
	if errors.Is(err, replication.ErrNoSlot) {
		return hint.Errorf("run `walferry init` to create it. For earlier events, "+fromTable, "no WAL is kept for replays: %v", err)
	}
	if gap, ok := errors.AsType[*replication.GapError](err); ok {
		return hint.Errorf("connect to the server that the bridge reads from, or "+fromTable, "this server does not have the WAL of the published events: %s", gap.Reason)
	}
	if poison, ok := errors.AsType[*decode.ContractError](err); ok { // affects all rows: the table had different columns when they were written
		return hint.Errorf("if only a header needs the column, remove it from outbox.headers for this replay; else choose a later range, or "+fromTable, "%v", poison)
	}
	if poison, ok := errors.AsType[*route.PoisonError](err); ok {
		return hint.Errorf("choose another --topic-prefix", "%v", poison)
	}
	if refused, ok := errors.AsType[*sink.PublishError](err); ok && publish.KindOf(db, err) == route.Refused {
		return hint.Errorf("set max.message.bytes of this topic, and its other limits, to the values of the original topic", "%v", refused)
	}
	return err
}

// interrupted returns an error saying that the replay stopped early, and how to continue. id is "" if the replay cannot be resumed.
func interrupted(id string, cause error) error {
	next, why := "start it again", ""
	if id != "" {
		next = resumeHint(id)
	}
	if !errors.Is(cause, context.Canceled) {
		why = ": " + cause.Error()
	}
	return hint.Errorf(next, "the replay was interrupted%s", why)
}

func resumeHint(id string) string {
	return "to continue it: `walferry replay --resume " + id + "`"
}
