package configchange

import (
	"maps"
	"slices"
	"strings"
)

// Row says what an edit of some keys does to a deployment with a backlog.
type Row struct {
	Keys                []string
	Add, Change, Remove Outcome
	// ByFacts says that the outcomes are the worst cases, and that a rule or a check of the servers decides. So a changed hash is not reported.
	ByFacts bool
}

// Outcome is what one edit does. The zero Outcome is harmless.
type Outcome struct {
	Effect Effect
	Text   string // what happens, and what to do
}

// RowOf returns the row of a key, or nil. The keys that messages shares with outbox have the same rows.
func RowOf(rows []Row, key string) *Row {
	if shared, ok := strings.CutPrefix(key, "messages."); ok && shared != "prefix" {
		key = "outbox." + shared
	}
	for i := range rows {
		if slices.Contains(rows[i].Keys, key) {
			return &rows[i]
		}
	}
	return nil
}

// compareKeys returns the outcome for each key whose hash differs from the recorded one. All harmless keys make one difference.
func compareKeys(f File, was *Record) (all Differences) {
	if was == nil || was.Kind != f.Record.Kind {
		return nil
	}
	withDetails := was.Details != nil
	before := was.hashes(withDetails)
	now := f.Record.hashes(withDetails)
	lists := changedLists(*was, f.Record)
	keys := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(now))
	slices.Sort(keys)
	rows := Rows()
	var harmless []string
	for _, key := range slices.Compact(keys) {
		row := RowOf(rows, key) // a later version may have recorded a key that has none
		inChangedList := slices.ContainsFunc(lists, func(l list) bool { return l.hasSetting(key) })
		changed := before[key] != now[key] && !inChangedList
		if row == nil || row.ByFacts || !changed {
			continue
		}
		outcome, verb := row.outcome(before[key] != "", now[key] != "")
		if shared, ok := strings.CutPrefix(key, "kafka."); ok && was.Kind != "kafka" && RowOf(rows, "sink."+shared) != nil {
			key = "sink." + shared // the configuration keeps it under kafka for every destination
		}
		if outcome.Effect == Harmless {
			harmless = append(harmless, key)
			continue
		}
		all = append(all, Difference{Effect: outcome.Effect, Reason: "this file " + verb + " " + key, Next: outcome.Text + routingAdvice(key, was.Kind)})
	}
	if harmless != nil {
		all = append(all, Difference{Effect: Harmless, Reason: "these changes are harmless: " + strings.Join(harmless, ", ")})
	}
	return all
}

// routingAdvice continues the text for a key that chooses the topics of rows. It is "" unless `walferry reconcile` can
// read the kind of destination, and so would look for the earlier records in the new topics.
func routingAdvice(key, kind string) string {
	choosesTopic := key == "outbox.topic" || key == "outbox.columns.aggregatetype"
	isReadBack := kind == "kafka" || kind == "nats"
	if !choosesTopic || !isReadBack {
		return ""
	}
	return ". Rows that went to a former topic will count as missing. If a whole `walferry reconcile` exited with 0 just before the edit, " +
		"and `walferry status` shows no alarm, run `walferry settle --assume-delivered` once the bridge has this file. " +
		"That also releases the rows that init has left out, and those of formerly ignored topics"
}

func (r *Row) outcome(wasSet, isSet bool) (_ Outcome, verb string) {
	switch {
	case !wasSet:
		return r.Add, "adds"
	case !isSet:
		return r.Remove, "removes"
	}
	return r.Change, "changes"
}
