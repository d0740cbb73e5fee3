// Package configchange compares a configuration file with the deployment that exists. It asks no server. See docs/adr/0020.
//
// A caller passes the facts that it has, and a fact that is not known makes no difference. Package deployment reads those that show whose
// deployment it is. Polling adds the facts about its rows, which hold only for the moment in which they were read.
package configchange

import (
	"errors"
	"fmt"
	"slices"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/sink"
)

// Compare returns the differences between a file and a deployment. Those that suggest another owner come first.
func Compare(f File, d Deployment) Differences {
	return slices.Concat(
		compareSource(f, d),
		compareDestination(f, d),
		compareNames(f, d),
		compareService(f, d),
		comparePublication(f, d),
		compareDeleting(f, d),
		compareReaders(f, d),
		compareTables(f, d.Tables),
		comparePayloads(f, d),
		compareMove(d.Move),
		comparePolling(f, d.Polling),
		compareKeys(f, d.Recorded),
		listUncompared(f, d),
	)
}

// Effect is what a difference means for the events.
type Effect int

// The effects.
const (
	Harmless Effect = iota
	NeedsStep
	Refused
)

// Difference is one way in which a file differs from a deployment.
type Difference struct {
	Effect Effect
	Reason string
	Next   string // what to do; "" if the difference is harmless

	// OfTables says that the difference is about the tables in outbox.
	OfTables bool
	// Warns says that events are likely to stop or to go elsewhere without the step.
	Warns bool
	// StopsInit says that `walferry init` refuses to set the difference up, although a bridge only warns of it.
	StopsInit bool
	// Foreign says that a refused file may be meant for another deployment. No command may change this one with it.
	Foreign bool
	// Gap says that a refusal is a gap of polling, which a person may accept.
	Gap bool
	// Doubts says that no row is known to be delivered once that gap is accepted.
	Doubts bool
}

// Differences is the result of Compare.
type Differences []Difference

// With returns the differences that have an effect.
func (all Differences) With(effect Effect) Differences {
	return slices.DeleteFunc(slices.Clone(all), func(d Difference) bool { return d.Effect != effect })
}

// Err returns the first refusal, or nil. If acceptGap is true, it passes over gaps.
func (all Differences) Err(acceptGap bool) error {
	for _, d := range all.With(Refused) {
		if accepted := d.Gap && acceptGap; !accepted {
			return d.Err()
		}
	}
	return nil
}

// InitErr is Err for `walferry init`.
func (all Differences) InitErr(acceptGap bool) error {
	all = slices.Clone(all)
	for i := range all {
		if all[i].StopsInit {
			all[i].Effect = Refused
		}
	}
	return all.Err(acceptGap)
}

// Foreign returns the first refusal that is Foreign, or nil.
func (all Differences) Foreign() error {
	for _, d := range all {
		if d.Foreign {
			return d.Err()
		}
	}
	return nil
}

// Sentence returns a difference that needs a step as one line.
func (d Difference) Sentence() string {
	label := finding.Note
	if d.Warns {
		label = finding.Warning
	}
	return fmt.Sprintf("%s: %s (hint: %s)", label, d.Reason, d.Next)
}

// ErrRefused is in the error for a Difference that is Foreign.
var ErrRefused = errors.New("the file is not that of this deployment")

// Err returns a refusal as an error with a hint.
func (d Difference) Err() error {
	err := &hint.Error{Reason: d.Reason, Hint: d.Next}
	if d.Foreign {
		err.Err = ErrRefused
	}
	if d.Gap {
		return gapError{err}
	}
	return err
}

// gapError gives a refusal the class, and thus the exit code, of a gap.
type gapError struct{ refusal *hint.Error }

func (e gapError) Error() string { return e.refusal.Reason }

func (e gapError) Unwrap() error { return e.refusal }

// Class implements source.Classified.
func (e gapError) Class() (sink.Class, string) { return source.Gap, e.refusal.Hint }
