package setup

import (
	"context"
	"errors"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/publish/deadletter"
	"github.com/walferry/walferry/internal/state"
)

// findLetters schedules a purge of the closed dead letters, and warns of those that will stay. In a topic of Kafka, they would
// keep all other deployments from purging theirs. The purge needs the stored values, so it must precede their removal.
func (d *dropping) findLetters(ctx context.Context) error {
	letters := d.DB.Letters
	if letters == nil || d.checkOwner(ctx) != nil {
		return nil
	}

	var open, closed int
	err := letters.Scan(ctx, func(l *state.Letter) error {
		switch {
		case l.Outcome == state.Open:
			open++
		case l.NeedsPurge():
			closed++
		}
		return nil
	})
	const purge = " (hint: run `walferry dlq purge` with this configuration, and with the rights for that)"
	if err != nil {
		d.did("warning: " + letters.Place() + " cannot be read, so any dead letters there keep their events" + purge)
		return nil
	}

	_, inPostgres := d.DB.Store.(state.Tables)
	inKafka := d.DB.Sink.IsKafka() && !inPostgres
	if open > 0 && inKafka {
		d.did(plural.Sprintf("warning: %d open dead letter{|s} {stays|stay} in %s, so no later one of any deployment can be purged "+
			"(hint: retry or discard {it|them} first. After the drop, that needs `walferry init --no-backfill`)", open, letters.Place()))
	}
	if closed == 0 {
		return nil
	}

	what := plural.Sprintf("the events of %d closed dead letter{|s} in %s", closed, letters.Place())
	if may, _ := state.MayPurge(ctx, letters); !may { // it is false after an error
		d.did("warning: " + what + " stay" + purge)
		return nil
	}
	d.add(what, "", d.purgeLetters)
	return nil
}

func (d *dropping) purgeLetters(ctx context.Context) error {
	n, err := deadletter.Purge(ctx, d.DB)
	if err != nil {
		return err
	}
	if held, ok := errors.AsType[*hint.Error](deadletter.CheckPurged(d.DB, n)); ok {
		d.did("warning: " + held.Reason + " (hint: " + held.Hint + ")")
		return errHeld
	}
	return nil
}

// errHeld is no failure of a drop. The letters hold no other deployment's any more, and go with the next purge of their topic.
var errHeld = errors.New("the dead letters are held")
