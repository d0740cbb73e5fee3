package delivery

import (
	"context"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
)

// FormerDoubts are the reasons not to trust the totals that were counted on a server which another has replaced.
// The streak has most of them, and forgets them on the new server.
type FormerDoubts struct {
	// evidence has the streak as the former server has left it, and the losses since. It has no dead letters.
	evidence *Evidence

	// ofAll, if not "", is a doubt about each table.
	ofAll string
}

// ReadFormerDoubts reads the doubts among values, whose checkpoint is former. It asks nothing of the new server's catalog.
func ReadFormerDoubts(ctx context.Context, db database.DB, values state.Values, former *checkpoint.Checkpoint) (*FormerDoubts, error) {
	streak := Load(db, values)
	d := &FormerDoubts{evidence: &Evidence{streak: streak}}

	switch {
	case !streak.isOn(former.SystemID, former.Timeline):
		d.ofAll = whyNoStreak
	case streak.LettersMoved():
		d.ofAll = "the dead letters had another place"
	case hasOtherDestination(db, values):
		d.ofAll = "the events went to another destination, or to other topics"
	default:
		if err := d.evidence.findLosses(ctx, db); err != nil {
			return nil, err
		}
	}
	return d, nil
}

const whyNoStreak = "walferry has no record of how it was streamed"

// hasOtherDestination reports whether the last leader may have had other consumers than db, as if a dump has brought
// the state to a staging system. A broker that can be read back may have another address: its topics identify it.
func hasOtherDestination(db database.DB, values state.Values) bool {
	last := configchange.LastRecord(values, db.CheckpointKey())
	if last == nil {
		return false
	}

	now := database.FileOf(db).Record
	_, hasIdentities := db.Broker.(broker.Readable)
	otherAddress := last.Address != now.Address && !hasIdentities

	edited := func(key string) bool { return last.Keys[key] != now.Keys[key] }
	otherTopics := edited("outbox.topic") || edited("sink.rabbitmq.exchange")
	if last.Routing.Hash != "" { // unlike the key's hash, it stays the same if a table is added
		otherTopics = last.Routing.Hash != routingHash(db)
	}
	return last.Kind != now.Kind || otherAddress || otherTopics
}

// Of returns the doubts about schema.table.
func (d *FormerDoubts) Of(table string) audit.Doubts {
	e := d.evidence
	t := e.streak.Tables[table]
	lastCommandOwes := e.streak.settlement != nil && len(e.streak.settlement.Owed[table]) > 0 // also rows from Checked on

	switch {
	case d.ofAll != "":
		return audit.Doubts{Lost: d.ofAll}
	case t == nil, t.Inherited > t.Checked:
		return audit.Doubts{Lost: whyNoStreak}
	case e.lossDetected, e.loss.concerns(table):
		return audit.Doubts{Lost: e.WhyLost()}
	case t.owes() || t.OwesLost || lastCommandOwes:
		return audit.Doubts{Lost: "an earlier command has found rows that it could not account for"}
	}

	// A stored part does not name its table, so each counts for all.
	var doubts audit.Doubts
	for _, p := range e.streak.parts {
		doubts.Attached = doubts.Attached || p.Added.unchecked(t)
	}
	return doubts
}
