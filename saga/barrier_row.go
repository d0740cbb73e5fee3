package saga

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/walferry/walferry/consume/subscribe"
)

// barrierRow is a row of saga_barriers.
type barrierRow struct {
	saga, id, step string
	version        int
	state          Status
	reason         string
	data           []byte // as Do has left it; while Do waits, as the command has it
	headers        map[string]string
	started        pgtype.Timestamptz // of the saga; NULL without a coordinator
	overdue        bool               // the time of the hold has passed
	forgotten      bool               // the saga is so old that Maintain may have deleted an earlier row
	hasDueTime     bool               // it is a hold, or its Do waits
	now            time.Time
	presumed       []byte        // if not nil, the table already has the state Done with this data
	unread         bool          // queueClaimAsDone has met a row, and has neither locked nor read it
	dueIn          time.Duration // to store: how long the hold lasts, or Do waits
}

// dueFunc releases a hold or calls a waiting Do, for any type of data.
type dueFunc func(context.Context, pgx.Tx, *pgx.Batch, *barrierRow) error

// A hold whose release has failed has a later due_at, but is still overdue.
const barrierColumns = `saga, id, step, version, state, reason, data, headers, started_at, (due_at <= clock_timestamp() OR failures > 0) IS TRUE,
	due_at IS NOT NULL, clock_timestamp()`

func (r *barrierRow) fields() []any {
	return []any{&r.saga, &r.id, &r.step, &r.version, &r.state, &r.reason, &r.data, &r.headers, &r.started, &r.overdue, &r.hasDueTime, &r.now}
}

func (r *barrierRow) result() Result { return Result{Status: r.state, Reason: r.reason} }

// savepoint separates the barrier from the work of the participant, which a rejection rolls back.
const savepoint = "SAVEPOINT saga_step"

// queueClaim locks a barrier, creates it if necessary, and sets the savepoint. The results of the batch fill r.
func (r *barrierRow) queueClaim(ctx context.Context, e *Engine, batch *pgx.Batch, s subject) error {
	*r = barrierRow{}
	headers, err := json.Marshal(e.cfg.Outbox.Headers(ctx))
	if err != nil {
		return err
	}
	batch.Queue(`INSERT INTO `+e.tables.Barriers+` (saga, id, step, headers, started_at) VALUES ($1, $2, $3, $4, $5)
		ON CONFLICT (saga, id, step) DO UPDATE SET updated_at = now() RETURNING `+barrierColumns,
		s.Saga, s.ID, s.Step, string(headers), timestamp(s.Started)).
		QueryRow(func(row pgx.Row) error { return row.Scan(r.fields()...) })
	r.finishClaim(e, batch, s)
	return nil
}

// queueClaimAsDone is queueClaim for a command that will probably create the barrier, succeed, and leave its data as it is. It stores that
// result at once, which saves an UPDATE. So use it only in a transaction that is certain to be rolled back after an error.
func (r *barrierRow) queueClaimAsDone(ctx context.Context, e *Engine, batch *pgx.Batch, c command) error {
	*r = barrierRow{saga: c.Saga, id: c.ID, step: c.Step, version: 1, state: Pending, data: []byte("{}"), started: timestamp(c.Started), presumed: c.Data}
	headers, err := json.Marshal(e.cfg.Outbox.Headers(ctx))
	if err != nil {
		return err
	}
	batch.Queue(`INSERT INTO `+e.tables.Barriers+` (saga, id, step, headers, started_at, state, data) VALUES ($1, $2, $3, $4, $5, 'done', $6)
		ON CONFLICT (saga, id, step) DO NOTHING`, r.saga, r.id, r.step, string(headers), r.started, string(c.Data)).
		Exec(func(tag pgconn.CommandTag) error {
			r.unread = tag.RowsAffected() != 1
			return nil
		})
	r.finishClaim(e, batch, c.subject)
	return nil
}

// finishClaim queues what follows the INSERT of the barrier.
//
// That may wait for Maintain to delete the row, and only a later statement sees the horizon of that deletion. Above READ COMMITTED none does.
// There, queueUpdate must run: it meets the deleted row, and the transaction starts again.
func (r *barrierRow) finishClaim(e *Engine, batch *pgx.Batch, s subject) {
	batch.Queue(`SELECT EXISTS (SELECT FROM `+e.tables.Horizons+` WHERE saga = $1 AND started_at >= $2),
		current_setting('transaction_isolation') = 'read committed', clock_timestamp()`, s.Saga, timestamp(s.Started)).
		QueryRow(func(row pgx.Row) error {
			var readCommitted bool
			err := row.Scan(&r.forgotten, &readCommitted, &r.now)
			if !readCommitted {
				r.presumed = nil
			}
			return err
		})
	batch.Queue(savepoint)
}

// claim is queueClaim in a round trip of its own.
func (r *barrierRow) claim(ctx context.Context, e *Engine, tx pgx.Tx, s subject) error {
	return batched(ctx, tx, func(batch *pgx.Batch) error { return r.queueClaim(ctx, e, batch, s) })
}

// begun reports whether an earlier command has left a result, or a Do that waits.
func (r *barrierRow) begun() bool { return r.state != Pending || r.hasDueTime }

// admit returns why the row cannot tell what to do with a command.
func (r *barrierRow) admit(s subject) error {
	switch {
	case !r.begun() && r.forgotten:
		return subscribe.Permanent(errors.New("the saga is older than Config.KeepBarriers, so it is unknown whether this step has run"))
	case r.started.Valid && !s.Started.IsZero() && !r.started.Time.Equal(s.Started):
		return subscribe.Permanent(errors.New("another saga has used the same ID"))
	}
	return checkVersion(r.version)
}

// queueUpdate stores a new state and its due time. Waiting does not keep a barrier from being deleted: its saga may have been resolved.
func (r *barrierRow) queueUpdate(e *Engine, batch *pgx.Batch) {
	if r.state == Done && bytes.Equal(r.data, r.presumed) {
		return
	}
	batch.Queue(`UPDATE `+e.tables.Barriers+`
		SET state = $4, reason = $5, data = $6, due_at = clock_timestamp() + $7::interval, failures = 0,
			updated_at = CASE WHEN $4 = 'pending' THEN updated_at ELSE now() END
		WHERE saga = $1 AND id = $2 AND step = $3`, r.saga, r.id, r.step, string(r.state), r.reason, string(r.data), interval(r.dueIn))
}

func (r *barrierRow) fire(ctx context.Context, e *Engine, tx pgx.Tx, batch *pgx.Batch) error {
	if err := checkVersion(r.version); err != nil {
		return err
	}
	return e.barriers.get(r.saga+"."+r.step)(ctx, tx, batch, r)
}

// await keeps the data of a coordinator's command, so that Do can be called again without it.
func (r *barrierRow) await(c command, after time.Duration) {
	r.state = Pending
	r.reason = ""
	if r.started.Valid && !c.Started.IsZero() {
		r.data = c.Data
		r.dueIn = after
	}
}
