package saga

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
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

// Schedule sets a timer if tx commits. When it is due, one [Engine.Run] writes its event to the outbox, once.
//
// It replaces a timer with the same name. If both have the same Every, the next time stays, so a service may schedule it at each start.
func (e *Engine) Schedule(ctx context.Context, tx pgx.Tx, t Timer) error {
	return e.schedule(ctx, pgxSession{tx}, t)
}

// ScheduleSQL is [Engine.Schedule] for database/sql, GORM and sqlx.
func (e *Engine) ScheduleSQL(ctx context.Context, tx SQLTx, t Timer) error {
	return e.schedule(ctx, sqlSession{tx}, t)
}

func (e *Engine) schedule(ctx context.Context, db session, t Timer) (err error) {
	defer func() { err = explain("schedule a timer", err) }()
	if err := t.check(); err != nil {
		return err
	}
	if _, err := e.cfg.Outbox.Record(ctx, t.Event); err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	headers := e.cfg.Outbox.Headers(ctx)
	maps.Copy(headers, t.Event.Headers)
	stored, err := json.Marshal(storedEvent{t.Event.AggregateType, t.Event.AggregateID, t.Event.Type, t.Event.Payload, headers})
	if err != nil {
		return err
	}
	var batch pgx.Batch
	batch.Queue(`INSERT INTO `+e.tables.Timers+` AS t (name, event, period, due_at)
		VALUES ($1, $2, $3, coalesce($4, clock_timestamp() + $5::interval))
		ON CONFLICT (name) DO UPDATE SET version = excluded.version, event = excluded.event, period = excluded.period, failures = 0,
			due_at = CASE WHEN t.period = excluded.period THEN t.due_at ELSE excluded.due_at END`,
		t.Name, string(stored), interval(t.Every), timestamp(t.At), interval(t.After+t.Every))
	return db.send(ctx, &batch)
}

// Unschedule cancels a timer if tx commits. It returns false if there is none: it was never set, or its event has been written.
func (e *Engine) Unschedule(ctx context.Context, tx pgx.Tx, name string) (cancelled bool, err error) {
	return e.unschedule(ctx, pgxSession{tx}, name)
}

// UnscheduleSQL is [Engine.Unschedule] for database/sql, GORM and sqlx.
func (e *Engine) UnscheduleSQL(ctx context.Context, tx SQLTx, name string) (cancelled bool, err error) {
	return e.unschedule(ctx, sqlSession{tx}, name)
}

func (e *Engine) unschedule(ctx context.Context, db session, name string) (cancelled bool, err error) {
	if err := checkText("the name", name, maxTimerNameBytes); err != nil {
		return false, explain("cancel a timer", err)
	}
	err = db.scan(ctx, []any{&cancelled}, `WITH gone AS (`+e.deleteTimer()+` RETURNING 1) SELECT EXISTS (SELECT FROM gone)`, name)
	return cancelled, explain("cancel a timer", err)
}

func (e *Engine) deleteTimer() string { return `DELETE FROM ` + e.tables.Timers + ` WHERE name = $1` }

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
