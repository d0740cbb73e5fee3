package saga

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/walferry/walferry/outbox"
)

const maxTimerNameBytes = 1000

// Timer is an event for later. Set one of At, After and Every.
type Timer struct {
	// Name identifies the timer in its database, for example "remind/42". At most 1000 bytes.
	Name string

	// At is when the event is written, by the clock of Postgres. A time in the past is due at once.
	At time.Time

	// After is how long from now the event is written.
	After time.Duration

	// Every writes the event after each period, until the timer is cancelled. Periods that were missed cause one event together.
	Every time.Duration

	// Event must have no ID, because it gets one when it is written. It keeps the outbox headers of the context of [Engine.Schedule].
	Event outbox.Event
}

func (t Timer) check() error {
	times := 0
	for _, set := range []bool{!t.At.IsZero(), t.After != 0, t.Every != 0} {
		if set {
			times++
		}
	}
	switch {
	case times != 1:
		return fmt.Errorf("%w: set exactly one of At, After and Every", ErrInvalid)
	case t.Every != 0 && t.Every < time.Second:
		return fmt.Errorf("%w: Every is %v, want at least a second", ErrInvalid, t.Every)
	case t.Event.ID != outbox.ID{}:
		return fmt.Errorf("%w: the event must have no ID", ErrInvalid)
	}
	return checkText("the name", t.Name, maxTimerNameBytes)
}

// storedEvent is the column event of saga_timers.
type storedEvent struct {
	AggregateType string            `json:"aggregatetype"`
	AggregateID   string            `json:"aggregateid"`
	Type          string            `json:"type"`
	Payload       []byte            `json:"payload"` // base64; null for a tombstone
	Headers       map[string]string `json:"headers,omitempty"`
}

// timerRow is a row of saga_timers.
type timerRow struct {
	name    string
	version int
	event   []byte
	next    pgtype.Timestamptz // NULL unless it is periodic
}

const timerColumns = "name, version, event, date_bin(period, now(), due_at) + period"

func (r *timerRow) fields() []any { return []any{&r.name, &r.version, &r.event, &r.next} }

func (r *timerRow) fire(ctx context.Context, e *Engine, _ pgx.Tx, batch *pgx.Batch) error {
	if err := checkVersion(r.version); err != nil {
		return err
	}
	stored, err := decode[storedEvent](r.event)
	if err != nil {
		return err
	}
	if r.next.Valid {
		batch.Queue(`UPDATE `+e.tables.Timers+` SET due_at = $2, failures = 0 WHERE name = $1`, r.name, r.next)
	} else {
		batch.Queue(e.deleteTimer(), r.name)
	}
	return e.cfg.Outbox.Queue(outbox.WithHeaders(ctx, stored.Headers), batch, outbox.Event{
		AggregateType: stored.AggregateType, AggregateID: stored.AggregateID, Type: stored.Type, Payload: stored.Payload,
	})
}
