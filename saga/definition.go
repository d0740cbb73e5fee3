package saga

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// Definition describes a saga to its coordinator. T is its data: a JSON object of at most 256 KiB.
type Definition[T any] struct {
	// Name is also the aggregate type of the replies: for purchase, the coordinator's consumer must read outbox.event.purchase.
	// Names of sagas and steps are 1 to 64 of the characters a-z A-Z 0-9 _ -.
	Name string

	// Steps run one after another; at most 32. A saga keeps the names, the order and the pivot that it was started with. It takes To and
	// Timeout from the present definition, if that has the step.
	Steps []Step

	// OnEnd runs in the transaction that makes a saga [Completed] or [Compensated]. An error rolls that back. It takes effect once, unless a
	// person later resolves the saga with the other outcome. It may be nil.
	OnEnd func(ctx context.Context, tx pgx.Tx, s Instance[T]) error
}

// Step is a transaction in another service. Its action and its compensation are in the [Participant] with the same names.
type Step struct {
	Name string

	// To is the aggregate type of the commands: for payment, the participant's consumer must read outbox.event.payment.
	To string

	// Timeout limits the wait for each reply: from a millisecond to a year. After the first timeout the command is repeated, and after the
	// second the saga is compensated. A timeout counts only while the coordinator gets its own messages: see the package's documentation.
	// For a step that returns [NotYet], it is thus half of the time that the other system may take.
	//
	// The pivot, later steps, a compensation and a confirm are repeated without a limit, and the wait grows from one Timeout to ten. Choose a
	// Timeout that is longer than a consumer needs to take over after a crash.
	Timeout time.Duration

	// Pivot marks the first step that cannot be undone. Once it is sent, only its own rejection turns the saga back. Later steps are
	// repeated until they succeed.
	Pivot bool
}

const maxTimeout = 365 * 24 * time.Hour

// plan checks the definition, and returns the steps of a new saga.
func (d Definition[T]) plan() (steps []step, err error) {
	if len(d.Steps) == 0 || len(d.Steps) > maxSteps {
		return nil, fmt.Errorf("%w: it has %d steps, want 1 to %d", ErrInvalid, len(d.Steps), maxSteps)
	}
	next := compensable
	for i, s := range d.Steps {
		if err := s.check(d.Steps[:i]); err != nil {
			return nil, fmt.Errorf("step %d: %w", i+1, err)
		}
		planned := step{Name: s.Name, To: s.To, Kind: next, Timeout: s.Timeout, Status: Pending}
		if s.Pivot {
			planned.Kind, next = pivot, retriable
		}
		steps = append(steps, planned)
	}
	return steps, errors.Join(checkName("Name", d.Name), checkType[T]())
}

func (s Step) check(earlier []Step) error {
	switch {
	case slices.ContainsFunc(earlier, func(other Step) bool { return other.Name == s.Name }):
		return fmt.Errorf("%w: an earlier step has the name %s", ErrInvalid, s.Name)
	case s.Pivot && slices.ContainsFunc(earlier, func(other Step) bool { return other.Pivot }):
		return fmt.Errorf("%w: only one step can be the Pivot", ErrInvalid)
	case !topicPattern.MatchString(s.To):
		return fmt.Errorf("%w: To must be 1 to 200 of the characters a-z A-Z 0-9 . _ -", ErrInvalid)
	case s.Timeout < time.Millisecond || s.Timeout > maxTimeout:
		return fmt.Errorf("%w: Timeout is %v, want a millisecond to a year", ErrInvalid, s.Timeout)
	}
	return checkName("Name", s.Name)
}
