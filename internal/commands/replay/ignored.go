package replay

import (
	"context"
	"fmt"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/delivery/ignored"
	"github.com/walferry/walferry/internal/table"
)

// formerRows finds out of which topics a replay has published all rows that were once ignored. A nil *formerRows does nothing.
type formerRows struct {
	rules      *ignored.Former
	incomplete map[string]bool // by topic: one of its rows was not published
	unreadable bool            // the topic of a row is not known
}

// followFormerRows returns nil unless there may be such rows, and the replay reads all rows and publishes them like the leader. Call it before
// taking the snapshot.
func (r *run) followFormerRows(ctx context.Context) (*formerRows, error) {
	publishes := r.Target.InPlace && !r.DryRun && r.Lines == nil
	selectsRows := r.Selection.splitsKeys() || r.Selection != nil && r.Selection.KeyHash != ""
	if !publishes || selectsRows || r.Request != (Request{}) {
		return nil, nil
	}
	rules, err := ignored.ReadFormer(ctx, r.DB)
	if rules == nil || err != nil {
		return nil, err
	}
	if !r.isLikeLeader(ctx) {
		r.Note("the rows of topics that were once ignored stay, because this file is not known to have the destination and the settings of the " +
			"last leader. A replay with the leader's file releases them")
		return nil, nil
	}
	return &formerRows{rules: rules, incomplete: map[string]bool{}}, nil
}

// isLikeLeader reports whether the file is known to be of this deployment, and to publish like its last leader.
func (r *run) isLikeLeader(ctx context.Context) bool {
	if r.File != nil && r.File.Uncompared == nil { // the caller's comparison has a short timeout
		return r.File.LikeLeader && r.File.Differences.Foreign() == nil
	}
	check, err := database.CheckFile(ctx, r.DB, database.OwnDeployment)
	return err == nil && check.LikeLeader
}

// see notes the state that the replay has left a row in.
func (f *formerRows) see(row *table.Row, s delivery.State) {
	if f == nil {
		return
	}
	accountedFor := s.Resolved() || s == delivery.DeadLetter || s == delivery.HeldBack
	if row.Unsent {
		f.unreadable = true
	} else if topic, matches := f.rules.Topic(row); matches {
		f.incomplete[topic] = f.incomplete[topic] || !accountedFor
	}
}

// release lets the rows of the complete topics be deleted. Call it when all events are acknowledged.
func (f *formerRows) release(ctx context.Context) error {
	if f == nil || f.unreadable {
		return nil
	}
	var complete []string
	for topic, incomplete := range f.incomplete {
		if !incomplete {
			complete = append(complete, topic)
		}
	}
	if err := f.rules.Replayed(ctx, complete, len(complete) == len(f.incomplete)); err != nil {
		return fmt.Errorf("record that the rows which were once ignored are published: %w", err)
	}
	return nil
}
