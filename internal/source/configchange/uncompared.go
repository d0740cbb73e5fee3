package configchange

import "strings"

// list is a section of the configuration with several entries. One hash covers the values that a key has in all of them, so it tells nothing
// if the entries have changed.
type list struct {
	section string
	entries string // what they are called
	nameKey string // the key that tells them apart; "" if their addresses do
}

func (l list) hasSetting(key string) bool {
	return key != l.nameKey && strings.HasPrefix(key, l.section+".")
}

// changedLists returns the lists that have other entries now. Both records have the same kind.
func changedLists(was, now Record) (changed []list) {
	for _, l := range []list{{"outbox", "tables", "outbox.table"}, {"messages", "prefixes", "messages.prefix"}} {
		if was.Keys[l.nameKey] != now.Keys[l.nameKey] {
			changed = append(changed, l)
		}
	}
	endpoints := list{section: "sink." + now.Kind, entries: "endpoints"}
	mayBeSeveral := was.mayHaveSeveralEndpoints() || now.mayHaveSeveralEndpoints()
	if mayBeSeveral && was.Address != now.Address {
		changed = append(changed, endpoints)
	}
	return changed
}

// listUncompared says what Compare could not compare. That needs a step only if it is known that the file was edited. Otherwise it would be a
// warning at each start with an unchanged file.
func listUncompared(f File, d Deployment) (all Differences) {
	mention := func(reason string) { all = append(all, Difference{Effect: Harmless, Reason: reason}) }
	advise := func(reason string) {
		all = append(all, Difference{Effect: NeedsStep, Reason: reason, Next: "if you have changed any of those too, see docs/reference/edits.md"})
	}
	for _, objects := range d.Forbidden {
		mention("the role may not list the " + objects + ", so they were not compared with this file")
	}
	was := d.Recorded
	_, exists := d.own(f)
	switch {
	case was == nil:
		if exists || d.InStore {
			mention("no leader has recorded its destination and its settings, so they were not compared")
		}
	case was.Kind != f.Record.Kind:
		advise("the destination is of another kind, so the other settings were not compared")
	default:
		for _, l := range changedLists(*was, f.Record) {
			oneIsEmpty := l.nameKey != "" && (was.Keys[l.nameKey] == "" || f.Record.Keys[l.nameKey] == "")
			if !oneIsEmpty {
				advise("the " + l.entries + " have changed, so their settings were not compared")
			}
		}
		if was.Details == nil {
			mention("the last leader had an earlier version, so these were not compared: which entry of a list has a value, a webhook's headers, and the schema registry")
		}
	}
	return all
}
