package delivery

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/state"
)

// What commands tell people about a loss. No proof rests on this file.

// WhyLost says that dead letters or the topic of delivered events are gone, or returns "". Until a command has settled
// that, the rows of WhichLost do not count as delivered.
func (e *Evidence) WhyLost() string {
	switch {
	case !e.lossDetected && len(e.lost) == 0:
		return ""
	case len(e.lost) == 0:
		return "dead letters were deleted or have expired"
	case e.lost[0].Hidden:
		return "walferry may not describe " + Title(e.lost[0]) + ", which may have been deleted after it had acknowledged events"
	}
	return Title(e.lost[0]) + " was deleted after it had acknowledged events"
}

// WhichLost names the rows that the loss of WhyLost casts doubt on.
func (e *Evidence) WhichLost() string {
	if e.lossDetected {
		return "all rows"
	}
	return "the rows that can have gone to such a topic"
}

// OwesRows reports whether a command has left rows unaccounted for, or whether acknowledged events may be lost.
func (e *Evidence) OwesRows() bool {
	for _, t := range e.streak.Tables {
		if t.owes() || t.OwesLost {
			return true
		}
	}
	return e.streak.lostEvents
}

// WasInterrupted reports whether the streak of a table has ended and begun again. A loss within a topic leaves no other
// record. A streak that only begins late, as with an adopted slot, does not count.
func (e *Evidence) WasInterrupted() bool {
	for _, t := range e.streak.Tables {
		if t.XIDs.hasSeveral() {
			return true
		}
	}
	return false
}

// HowToSettle is the advice for the rows that e does not prove. A repair fails while it may not read their topic.
func (e *Evidence) HowToSettle() string {
	i := slices.IndexFunc(e.lost, func(t broker.Identity) bool { return t.Hidden })
	if i < 0 {
		return HowToSettle
	}
	return "first restore walferry's permissions on " + Title(e.lost[i]) + ", even if it was deleted. If rows are still kept then, " + HowToSettle
}

// DescribeLoss says what is lost, and why more rows may be in doubt than went there. It returns nil without a loss.
func (e *Evidence) DescribeLoss() []string {
	why := e.WhyLost()
	if why == "" {
		return nil
	}
	summary := why + ", which casts doubt on " + e.WhichLost()
	if e.whyAllLost != "" {
		summary += ": " + e.whyAllLost
	}
	lines := []string{summary}
	if e.loss == nil {
		return lines
	}
	if e.loss.routing.Since > 0 {
		lines = append(lines, "that includes all rows from before the present routing was recorded, "+
			"as after an edit of a topic, a new table with another topic, an upgrade or a move")
	}
	if len(e.loss.changed) > 0 {
		lines = append(lines, "it may include other rows of "+finding.Some(e.loss.changed)+
			", because an UPDATE or an ALTER TABLE may have changed them since they were sent")
	}
	return lines
}

// LossesSettled reports whether a command has accounted for all rows since the broker last lost events. In doubt, and
// after an error, it is false.
func LossesSettled(ctx context.Context, db database.DB) bool {
	proof, err := db.Source().Proof(ctx)
	if err != nil {
		return false
	}
	var s Settlement
	if json.Unmarshal(state.SettledKey.In(proof.Values, db.CheckpointKey()), &s) != nil {
		return false
	}
	streak := StreakOf(db, proof)
	if s.Streak != streak.ID || !s.Complete() { // a loss within a topic changes the ID
		return false
	}
	for name := range streak.Tables {
		if _, wasRead := s.Owed[name]; !wasRead && s.OIDs[name] != 0 {
			return false
		}
	}
	_, gone, err := lookUpTopics(ctx, db, proof.Values, without(usedTopics(db, proof.Values), s.Lost))
	return err == nil && len(without(gone, s.Lost)) == 0
}
