package database

import (
	"context"
	"slices"

	"github.com/walferry/walferry/internal/lib/pg"
)

// All connections of an entry go to one server. Of several primaries, that is the one on the checkpoint's timeline.
// The latest timeline must not win by itself, because a standby server may be promoted for a drill.

// ChooseServer is pg.Server.Choose.
func (db DB) ChooseServer(ctx context.Context, choice *pg.Choice, all pg.Target, last pg.Answer) (pg.Answer, error) {
	inquiry := choice.Ask(ctx, all, last.Host)
	first, found := inquiry.First(func(a pg.Answer) bool { return a.Primary || a.Host == last.Host && a.IsBusy() })
	if !found || first.IsBusy() {
		return first, nil
	}
	if !db.CheckpointDecides() { // only this process knows which server it has read
		latest := choice.Latest()
		if newer, found := inquiry.First(func(a pg.Answer) bool { return a.Primary && !a.Timeline.Before(latest) }); found {
			return newer, nil
		}
		return first, nil
	}
	if inquiry.EndsSoon() && hasOnePrimary(inquiry.All().Unrecalled()) {
		return first, nil
	}

	history, err := db.History(ctx)
	if err != nil {
		return chooseWithoutHistory(inquiry.All(), first, last)
	}
	if !history.Timeline.Comparable(first.Timeline) {
		return first, nil
	}
	wasOnIt := func(a pg.Answer) bool { return history.Check(ctx, all.Only(a.Host), a.Timeline) == nil }
	isOnIt := func(a pg.Answer) bool { return a.Timeline == history.Timeline && wasOnIt(a) }
	if current, found := inquiry.First(isOnIt); found {
		return current, nil
	}
	successors := slices.DeleteFunc(inquiry.All().Primaries(), func(a pg.Answer) bool {
		return !history.Timeline.Before(a.Timeline) || !wasOnIt(a)
	})
	answers := inquiry.All()
	latest := choice.Latest()
	hasMissedPromotion := !latest.Comparable(history.Timeline) || latest.Before(history.Timeline)
	if hasMissedPromotion { // it may have been that of a host which this process knows as a standby server
		answers = answers.Unrecalled()
	}
	busy, mayBeOnIt := answers.Busy()
	switch {
	case mayBeOnIt && len(successors) > 0:
		return pg.Answer{}, &pg.UndecidedError{Full: busy, Later: successors[0]}
	case mayBeOnIt:
		return busy, nil
	case len(successors) == 0: // only old primaries answer, which a session refuses
		return first, nil
	case len(successors) == 1:
		return successors[0], nil
	}
	return pg.Answer{}, successors.TwoPrimaries()
}

func hasOnePrimary(all pg.Answers) bool {
	_, mayHideOne := all.Busy()
	return len(all.Primaries()) == 1 && !mayHideOne
}

// chooseWithoutHistory is for a checkpoint that cannot be read now. It takes no side between two primaries.
func chooseWithoutHistory(all pg.Answers, first, last pg.Answer) (pg.Answer, error) {
	isUnchanged := first.Host == last.Host && first.Timeline == last.Timeline
	if two := all.TwoPrimaries(); two != nil && !isUnchanged {
		return pg.Answer{}, two
	}
	return first, nil
}
