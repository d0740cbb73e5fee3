package configchange

import (
	"cmp"
	"fmt"

	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/source"
)

// AcceptGap is the advice for a gap of polling.
const AcceptGap = "run `walferry init --accept-gap`"

func gap(reason, next string) Difference {
	return Difference{Effect: Refused, Gap: true, Reason: reason, Next: next}
}

// comparePolling refuses a file with which rows could be skipped or repeated.
func comparePolling(f File, p Polling) (all Differences) {
	for _, t := range p.Left {
		has := "may have"
		if t.Certain {
			has = "has"
		}
		all = append(all, gap(fmt.Sprintf("table %s has left the configuration, and %s rows that are not delivered", t.Name, has),
			"list it in outbox until no row waits. To leave its rows alone, "+AcceptGap))
	}
	if p.Letters != "" && p.Letters != f.Letters { // the rows of the letters would look delivered
		moved := gap("the dead letters were kept in "+p.Letters+", and this configuration has "+cmp.Or(f.Letters, "no place for them"),
			"with the former configuration, retry or discard the open dead letters. With this one, "+AcceptGap+
				". `walferry prune` keeps all rows after that, until `walferry repair` or `walferry settle --assume-delivered`. "+f.ifSecond())
		moved.Doubts = true
		moved.Foreign = true
		all = append(all, moved)
	}
	for _, t := range p.Tables {
		all = append(all, compareProgress(t)...)
		if t.Rival != "" {
			all = append(all, Difference{
				Effect: Refused,
				Reason: fmt.Sprintf("the rows of table %s are %s by a walferry with the name %s: each would publish only some of them", t.Name, t.RivalDoes, t.Rival),
				Next:   source.AdviceOnRival(t.Rival),
			})
		}
	}
	return all
}

// compareProgress returns the worst effect that a change of outbox.progress has on the rows of a table.
func compareProgress(t PolledTable) Differences {
	const (
		afterWay   = "put the former outbox.progress back, or make the rows fit the new one. If that is what you want, " + AcceptGap
		afterWhere = "put the former progress.where back, or mark or delete the rows that must not be published. If the change is right, " + AcceptGap
	)
	changed := fmt.Sprintf("the progress of table %s was kept in another way (by %s)", t.Name, t.FormerBy)
	switch {
	case t.Unreadable:
		unknown := gap(changed+", which cannot be read any more: it is not known which rows are sent", afterWay)
		unknown.Doubts = true
		return Differences{unknown}
	case t.CountsAsSent:
		return Differences{{
			Effect: Refused,
			Reason: changed + ": rows that are not delivered would count as sent",
			Next:   "run walferry with the former outbox.progress until no row waits, or make those rows pending for the new one",
		}}
	case t.LeftAlone:
		return Differences{gap(changed+": rows that are not delivered would be left alone", afterWay)}
	case t.Repeated:
		return Differences{gap(changed+": rows that are sent would be published again", afterWay)}
	case t.Due+t.HeldBack == 0:
		return nil
	case t.FormerWhere == "":
		return Differences{gap(plural.Sprintf("progress.where of table %s is new: %s {row that was|rows that were} pending would be held back", t.Name, t.HeldBack), afterWhere)}
	}
	return Differences{gap(fmt.Sprintf("progress.where of table %s was %q: of the rows that are not sent, %s would be published now, and %s would be held back",
		t.Name, t.FormerWhere, t.Due, t.HeldBack), afterWhere)}
}
