package replay

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// errNoRetention is the error for an entry without retain.
var errNoRetention = errors.New("no WAL is kept for replays")

// replayError gives err a hint that suits a replay. The usual hints suggest slot recovery or dead letters, and neither applies to a replay.
// tableAdvice is the command for events that are no longer in the WAL.
func replayError(db *database.DB, err error, tableAdvice string) error {
	if errors.Is(err, errNoRetention) {
		return hint.Errorf(tableAdvice+". To keep the WAL of later events, set retain.max_bytes, and run `walferry init` and `walferry reload`",
			"%v of database %q", err, db.Database.Name)
	}
	if wal.IsOlderSlot(err) { // the usual advice is for the slot of the bridge
		return hint.Errorf("this part of the WAL cannot be replayed: "+tableAdvice, "%v", err)
	}
	if lost, ok := errors.AsType[*replication.SlotLostError](wal.LostIfRemoved(db.Database.RetentionSlot(), err)); ok {
		return hint.Errorf(tableAdvice+". For later events, a walferry that streams replaces it, and so does `walferry init`. "+
			"If they keep it, drop it first with pg_drop_replication_slot",
			"retention slot %q is lost (%s)", lost.Slot, lost.Reason)
	}
	if errors.Is(err, replication.ErrNoSlot) {
		return hint.Errorf(tableAdvice+". For later events, run `walferry init` to create it", "no WAL is kept for replays: %v", err)
	}
	if gap, ok := errors.AsType[*replication.GapError](err); ok {
		return hint.Errorf("connect to the server that the bridge reads from. Or "+tableAdvice, "this server does not have the WAL of the published events: %s", gap.Reason)
	}
	if poison, ok := errors.AsType[*decode.ContractError](err); ok { // affects all rows: the table had different columns when they were written
		return hint.Errorf(tableAdvice+". Or choose a later range. If only a header needs the column, remove it from outbox.headers for this replay", "%v", poison)
	}
	if poison, ok := errors.AsType[*route.PoisonError](err); ok {
		return hint.Errorf("choose another --topic-prefix", "%v", poison)
	}
	if refused, ok := errors.AsType[*sink.PublishError](err); ok && publish.KindOf(db, err) == route.Refused {
		return hint.Errorf("set max.message.bytes of this topic, and its other limits, to the values of the original topic", "%v", refused)
	}
	return err
}

// explain returns err as a *bridge.Error whose hint has the ways on. left is the pause that stays, or nil.
func (r *run) explain(err error, left *state.Pause) error {
	mayPass := errors.Is(err, errLifted)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.Canceled):
		mayPass = true
		err = &hint.Error{Reason: "the replay was interrupted"}
	case errors.Is(err, context.DeadlineExceeded):
		mayPass = true
		err = &hint.Error{Reason: "the replay was interrupted: " + err.Error()}
	case !r.Rows:
		err = replayError(&r.DB, err, r.tableAdvice())
	}

	explained, _ := errors.AsType[*bridge.Error](bridge.Explain(r.DB.Database.Name, err))
	if way := r.wayOn(explained.Hint, left, mayPass); way != "" {
		explained.Hint = strings.TrimPrefix(explained.Hint+". "+way, ". ")
	}
	return explained
}

// wayOn returns what follows the advice about the cause of a failure, or "".
func (r *run) wayOn(advice string, left *state.Pause, mayPass bool) string {
	leavesPause := left != nil && left.Replay != nil
	lacksWAL := strings.Contains(advice, fromTables) // so --resume would fail too
	isSimple := !r.Pause && !r.whole.several         // so nothing is left half done that the advice omits
	switch {
	case lacksWAL && r.Pause && (leavesPause || r.earlierPause() != nil):
		return "The pause stays until then. Or " + state.AbandonHint
	case leavesPause:
		return "The pause stays: " + left.Hint()
	case lacksWAL, r.checking, r.probing, advice != "" && isSimple:
		return ""
	case r.whole.canResume():
		return "to continue it: " + state.Command(state.ResumeArguments(r.whole.id, r.whole.several))
	case r.pausing != nil && r.pausing.published:
		return state.Command(r.completion()) + " starts it again"
	case mayPass:
		return "start it again"
	}
	return ""
}

// earlierPause returns the replay that had paused the bridge when this one began, or nil.
func (r *run) earlierPause() *state.PausingReplay {
	if r.positions == nil {
		return nil
	}
	return cmp.Or(state.PauseOf(r.positions.values, r.positions.key), &state.Pause{}).Replay
}
