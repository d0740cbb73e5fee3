package configchange

import (
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// The rules of this file keep two deployments from sharing a position, and one deployment from abandoning its own.

// position names the file's position in a sentence.
func (f File) position() string {
	if f.Polls {
		return "the poller " + f.Name
	}
	return fmt.Sprintf("slot %q", f.Slot)
}

// ifSecond is the advice for a file that is meant to run beside the deployment.
func (f File) ifSecond() string {
	if f.Polls {
		return "For a second destination, give this entry a name of its own"
	}
	return "For a second destination, give this entry a name and a slot of its own"
}

// compareSource refuses a new slot in the place of the name's poller. compareReaders refuses the reverse.
func compareSource(f File, d Deployment) Differences {
	isOwnPoller := func(r Reader) bool { return r.Slot == "" && r.Names[0] == f.Name }
	if f.Polls || d.InStore || !slices.ContainsFunc(d.Readers, isOwnPoller) {
		return nil
	}
	return Differences{{Effect: Refused, Foreign: true, Reason: source.ErrStillPolled.Reason, Next: source.ErrStillPolled.Hint + ". For a second deployment, give this entry a name of its own"}}
}

func compareDestination(f File, d Deployment) Differences {
	was := d.Recorded
	slot := d.slot(f.Slot)
	keptInBroker := slot != nil && slot.StateIn != ""
	if keptInBroker && !d.InStore { // the file cannot read the record in that broker
		was = &Record{Kind: slot.StateIn}
	}
	if was == nil {
		return nil
	}
	reason := f.otherDestination(was)
	addressesKnown := was.Address != "" && f.Record.Address != ""
	switch {
	case was.Kind != f.Record.Kind && f.AdoptSlot:
		return Differences{{
			Effect: NeedsStep, Reason: reason,
			Next: "--adopt-slot accepts that, and the change takes effect when `walferry run --adopt-slot` leads. Stop the instances with the former file",
		}}
	case was.Kind != f.Record.Kind:
		return Differences{{
			Effect: Refused, Foreign: true, Gap: f.Polls,
			Reason: reason + ": each event would reach only one of them",
			Next:   howToMove(f, d) + ". " + f.ifSecond(),
		}}
	case addressesKnown && was.Address != f.Record.Address:
		return Differences{{
			Effect: NeedsStep, Warns: true, Reason: reason,
			Next: "once a bridge runs with this file, waiting and later events go only to the new address. If the destination has moved, that is right. " + f.ifSecond(),
		}}
	}
	return nil
}

// otherDestination says how the file's destination differs from the recorded one.
func (f File) otherDestination(was *Record) string {
	if was.Kind == f.Record.Kind && was.Hosts == f.Record.Hosts {
		return fmt.Sprintf("%s publishes to %s, and this file has another path there", f.position(), was)
	}
	return fmt.Sprintf("%s publishes to %s, and this file has %s", f.position(), was, f.Record)
}

// RefuseDelivery is for a file with another destination than the recorded one. It returns why a command must not record what it publishes
// as delivered. Without a leader it returns nil, because the destination may have moved.
func RefuseDelivery(f File, d Deployment) error {
	leads := func(r Reader) bool {
		if f.Polls {
			return r.Active && r.Slot == "" && r.Names[0] == f.Name
		}
		return r.Active && r.Slot == f.Slot
	}
	if !slices.ContainsFunc(d.Readers, leads) {
		return nil
	}
	return f.refuseDelivery(d, "first restart walferry with this file")
}

// RefuseDeliveryAtRest is RefuseDelivery for an instance that is paused or halted, and so holds no source. With a lost slot it returns
// nil, because that instance cannot continue before a repair.
func RefuseDeliveryAtRest(f File, d Deployment) error {
	if slot := d.slot(f.Slot); !f.Polls && (slot == nil || slot.Lost) {
		return nil
	}
	return f.refuseDelivery(d, "first reload walferry with this file and resume it, or stop all instances")
}

func (f File) refuseDelivery(d Deployment, ifMoved string) error {
	return Difference{
		Reason: f.otherDestination(d.Recorded) + ": nothing was published, because the events would count as delivered without reaching the running walferry's destination",
		Next:   "use the file of the running walferry. If the destination has moved, " + ifMoved,
	}.Err()
}

// howToMove names the command that gives a position to another kind of destination.
func howToMove(f File, d Deployment) string {
	const first = "to change the destination, retry or discard the open dead letters with the former file, stop all instances, and "
	slot := d.slot(f.Slot)
	switch {
	case f.Polls:
		return first + AcceptGap
	case !f.HasStore:
		return first + "always start with `walferry run --adopt-slot`, because this file has no store"
	case slot == nil || slot.Lost:
		return first + "start once with `walferry run --adopt-slot --recover`, because the slot is lost"
	}
	return first + "start once with `walferry run --adopt-slot`"
}

// compareNames finds a file in which only one of name and slot is that of a deployment. The checkpoint and the dead letters are stored under both.
func compareNames(f File, d Deployment) (all Differences) {
	if f.Polls || !f.HasStore || d.InStore {
		return nil
	}
	for _, r := range d.Readers {
		if r.Slot == "" || r.InFile || len(r.Names) == 0 {
			continue
		}
		sameSlot := r.Slot == f.Slot
		sameName := slices.Contains(r.Names, f.Name)
		switch {
		case sameName && !sameSlot && !r.mayShareSource(f):
			all = append(all, Difference{
				Effect: NeedsStep, Warns: true,
				Reason: fmt.Sprintf("the name %s also has slot %q, which reads other sources: this file does not publish the events that wait there", f.Name, r.Slot),
				Next:   "if that slot is another service's, nothing is wrong. If this file replaces it, first publish its backlog with the former file",
			})
		case sameName && !sameSlot:
			all = append(all, Difference{
				Effect: Refused, Foreign: true,
				Reason: fmt.Sprintf("the name %s has slot %q, and this file has slot %q: the events that wait in the first would never be published", f.Name, r.Slot, f.Slot),
				Next:   fmt.Sprintf("for a second deployment, give this entry a name of its own with the key `name`. To continue the first, set `slot: %s`", r.Slot),
			})
		case sameSlot && !sameName && !f.AdoptSlot:
			all = append(all, Difference{
				Effect: Refused, Foreign: true,
				Reason: fmt.Sprintf("slot %q has its checkpoint and its dead letters under the name %s, and this file has the name %s",
					r.Slot, strings.Join(r.Names, " or "), f.Name),
				Next: fmt.Sprintf("set `name: %s`. A second destination needs a slot of its own. For a copy of the server, see docs/guides/moving.md. "+
					"To change the name, retry or discard the open dead letters with the former file, and start once with `walferry run --adopt-slot`", r.Names[0]),
			})
		}
	}
	return all
}

// mayShareSource reports whether the slot of r may have events of the file's tables or prefixes. Without a comment, its sources are not known.
func (r Reader) mayShareSource(f File) bool {
	sharesPrefix := slices.ContainsFunc(r.Prefixes, func(theirs string) bool {
		return slices.ContainsFunc(f.Sources.Prefixes, func(ours string) bool { return decode.Match(ours, theirs) || decode.Match(theirs, ours) })
	})
	return r.Publication == "" || sharesPrefix || f.Sources.Shared(r.Tables) != ""
}

// comparePublication refuses a publication that would be newer than the slot. Postgres could not decode the backlog with it.
func comparePublication(f File, d Deployment) Differences {
	slot := d.slot(f.Slot)
	hasPublication := slot != nil && !slot.Lost && slot.Publication != ""
	if !hasPublication || !d.PublicationMissing {
		return nil
	}
	return Differences{{
		Effect: Refused, Foreign: true,
		Reason: fmt.Sprintf("slot %q reads publication %q, and publication %q does not exist: the events that wait in the slot cannot be read with a new one",
			f.Slot, slot.Publication, f.Publication),
		Next: fmt.Sprintf("set `publication: %q`. If the publication was renamed instead, give it its former name again", slot.Publication),
	}}
}

// compareReaders is for a file that would begin at a new position. It finds the readers of the same tables that the file does not have.
func compareReaders(f File, d Deployment) (all Differences) {
	if d.InStore || d.Polling.Exists || d.slot(f.Slot) != nil {
		return nil
	}
	for _, r := range d.Readers {
		table := f.Sources.Shared(r.Tables)
		switch {
		case r.InFile || table == "":
		case r.Slot != "" && f.Polls && !f.AcceptGap:
			schema, name, _ := strings.Cut(table, ".")
			all = append(all, Difference{
				Effect: Refused,
				Reason: fmt.Sprintf("slot %q reads table %s: polling would not know what it has sent, nor what it still has", r.Slot, replication.Table{Schema: schema, Name: name}),
				Next: "put source: wal back, and see docs/guides/polling.md for the way to polling. " +
					"If another walferry keeps reading that slot, nothing is missing: run `walferry init --accept-gap`",
			})
		case r.Slot != "":
			all = append(all, Difference{
				Effect: NeedsStep,
				Reason: fmt.Sprintf("slot %q reads table %s too, and is not in this file", r.Slot, table),
				Next:   "if this entry is meant to continue it, put its name and its slot back: a new position does not have the events that wait there",
			})
		case r.Names[0] != f.Name:
			all = append(all, Difference{
				Effect: NeedsStep,
				Reason: fmt.Sprintf("the poller %s reads table %s too, and is not in this file", r.Names[0], table),
				Next:   fmt.Sprintf("if this entry is meant to continue it, set `name: %s`: another name has neither its progress nor its dead letters", r.Names[0]),
			})
		}
	}
	return all
}

// compareMove refuses to move a topic in one step if its events have no rows. One slot would skip events that the other has already passed.
// Both entries are refused, so that neither stores its half of the edit.
func compareMove(m *Move) Differences {
	if m == nil {
		return nil
	}
	why := "logical messages have no rows"
	if m.Table != "" {
		why = "table " + m.Table + " does not keep its rows"
	}
	inTwoSteps := fmt.Sprintf("first change only %s, so that both publish the topic. Ignore it in %s when that has published its backlog", m.To, m.From)
	if m.Uncertain {
		return Differences{{
			Effect: NeedsStep, Warns: true,
			Reason: fmt.Sprintf("this file changes how topics are named, so it is not known whether one moves from %s to %s. "+
				"If one does, its waiting events are lost, because %s", m.From, m.To, why),
			Next: "if each entry ignores the same events as before, nothing is wrong. Otherwise " + inTwoSteps,
		}}
	}
	return Differences{{
		Effect: Refused, Foreign: true,
		Reason: fmt.Sprintf("this file moves a topic from %s to %s, and %s: its waiting events would reach neither", m.From, m.To, why),
		Next:   inTwoSteps,
	}}
}
