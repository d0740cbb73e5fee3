package saga

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/walferry/walferry/outbox"
)

// sagaRow is a row of saga_instances.
type sagaRow struct {
	progress
	saga, id      string
	version       int
	data, stored  []byte // stored is progress as JSON
	edited        bool   // a reply has changed the data
	started       time.Time
	serverStart   time.Time // of the Postgres server that was asked
	due, finished pgtype.Timestamptz
}

// endFunc is the OnEnd of a definition, for any type of data. The batch has the statements that store the row.
type endFunc func(context.Context, pgx.Tx, *pgx.Batch, *sagaRow) error

// defined is what an engine keeps of a [Definition].
type defined struct {
	steps []step
	onEnd endFunc
}

// sagaColumns are read into fields. A list leaves out the data.
const (
	summaryColumns = "saga, id, version, progress, started_at, due_at, finished_at, clock_timestamp(), pg_postmaster_start_time()"
	sagaColumns    = summaryColumns + ", data"
)

func (r *sagaRow) fields() []any {
	return []any{&r.saga, &r.id, &r.version, &r.stored, &r.started, &r.due, &r.finished, &r.now, &r.serverStart, &r.data}
}

// parse completes a row whose fields were scanned.
func (r *sagaRow) parse() error {
	if err := checkVersion(r.version); err != nil {
		return err
	}
	r.now = r.now.UTC()
	r.started = r.started.UTC()
	err := json.Unmarshal(r.stored, &r.progress)
	if r.due.Valid {
		r.limit = r.due.Time.Add(r.Remaining).UTC()
	}
	if len(r.History) > 0 { // insert stores the first entry before it learns the time
		r.History[0].At = r.started
	}
	return err
}

var errUnreadable = errors.New("the saga cannot be read")

func checkKey(name, id string) error { return errors.Join(checkName("the saga", name), checkID(id)) }

// loaded completes a row after the scan of selectSaga has returned err.
func (r *sagaRow) loaded(err error) error {
	if errors.Is(err, pgx.ErrNoRows) {
		return ErrNotFound
	}
	if err != nil {
		return err
	}
	if err := r.parse(); err != nil {
		return fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return nil
}

// queueChange applies a change to a locked row, with the present definition and on the present server.
func (r *sagaRow) queueChange(ctx context.Context, e *Engine, db session, batch *pgx.Batch, change func(*sagaRow) error) error {
	if err := r.checkServer(ctx, db); err != nil {
		return err
	}
	r.follow(e.sagas.get(r.saga).steps)
	if err := change(r); err != nil {
		if r.mustAsk() { // nothing is stored now, and a Cancel that is tried again needs the answer
			e.visitAgain()
		}
		return err
	}
	r.askAfterFailover()
	return r.queueUpdate(ctx, e, batch)
}

func (r *sagaRow) report(ctx context.Context, e *Engine) { e.report(ctx, r.saga, r.started, r.news...) }

// fire handles a time limit. That never ends a saga, so it needs no definition.
func (r *sagaRow) fire(ctx context.Context, e *Engine, tx pgx.Tx, batch *pgx.Batch) error {
	if err := r.parse(); err != nil {
		return err
	}
	return r.queueChange(ctx, e, pgxSession{tx}, batch, func(r *sagaRow) error {
		r.reachDueTime()
		return nil
	})
}

// insert stores a new saga with its first command, unless its ID exists.
func (r *sagaRow) insert(ctx context.Context, e *Engine, db session) (bool, error) {
	stored, err := json.Marshal(&r.progress)
	if err != nil {
		return false, err
	}
	// The start is in milliseconds, which the time type of any language can repeat in a reply. The member server of the progress is added
	// by Postgres, which saves a round trip.
	err = db.scan(ctx, []any{&r.started}, `INSERT INTO `+e.tables.Instances+` (saga, id, state, data, progress, started_at, due_at)
		VALUES ($1, $2, $3, $4, ('{"server":' || to_json(pg_postmaster_start_time())::text || ',' || substr($5::text, 2))::json,
			date_trunc('milliseconds', statement_timestamp()), date_trunc('milliseconds', statement_timestamp()) + $6::interval)
		ON CONFLICT (saga, id) DO NOTHING RETURNING started_at`,
		r.saga, r.id, string(r.state()), string(r.data), string(stored), interval(r.wait()))
	if errors.Is(err, pgx.ErrNoRows) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	r.started = r.started.UTC()
	r.now = r.started
	var batch pgx.Batch
	rejected := r.queueOutgoing(ctx, e, &batch)
	if rejected != nil { // the transaction could still commit, and must not leave a saga without its command
		batch.Queue(`DELETE FROM `+e.tables.Instances+` WHERE saga = $1 AND id = $2`, r.saga, r.id)
	}
	err = errors.Join(rejected, db.send(ctx, &batch))
	return err == nil, err
}

// setTimes sets the times that follow from the progress.
func (r *sagaRow) setTimes() {
	switch {
	case r.isRepeat:
		r.Remaining = 0
	case r.outgoing != nil:
		r.limit = r.now.Add(r.wait())
		r.Remaining = 0
	case r.current() == nil:
		r.limit = time.Time{}
		r.Remaining = 0
	}
	r.due = timestamp(r.limit.Add(-r.Remaining))
	switch {
	case !r.ended() || r.state() == Stuck:
		r.finished = pgtype.Timestamptz{}
	case !r.finished.Valid:
		r.finished = timestamp(r.now)
	}
}

func (r *sagaRow) queueUpdate(ctx context.Context, e *Engine, batch *pgx.Batch) error {
	r.setTimes()
	stored, err := json.Marshal(&r.progress)
	if err != nil {
		return err
	}
	if !r.due.Valid && !r.finished.Valid && r.state() != Stuck { // Postgres would compile a CHECK again for each statement
		return errors.New("the saga would wait without a time limit")
	}
	data := pgtype.Text{String: string(r.data), Valid: r.edited} // so that Postgres does not parse and store the same data again
	batch.Queue(`UPDATE `+e.tables.Instances+`
		SET state = $3, data = coalesce($4::text::json, data), progress = $5, due_at = $6, finished_at = $7, failures = 0
		WHERE saga = $1 AND id = $2`, r.saga, r.id, string(r.state()), data, string(stored), r.due, r.finished)
	return r.queueOutgoing(ctx, e, batch)
}

func (r *sagaRow) queueOutgoing(ctx context.Context, e *Engine, batch *pgx.Batch) error {
	s := r.outgoing
	if s == nil {
		return nil
	}
	about := subject{Version: messageVersion, Saga: r.saga, ID: r.id, Started: r.started, Step: s.Name, Action: s.awaits()}
	ctx = outbox.WithHeaders(ctx, r.Headers)
	if !r.Notice.IsZero() {
		return e.queueNotice(ctx, batch, notice{subject: about, At: r.Notice, Written: r.now})
	}
	about.To = s.To
	about.Asked = r.Asked
	c := command{subject: about, Kind: s.Kind, Deadline: r.deadline(), Ran: s.Ran, Accepts: []Status{givenUp}, Data: r.data}
	if !r.Asked.IsZero() {
		c.Accepts = append(c.Accepts, waiting)
	}
	return e.queueCommand(ctx, batch, c)
}

func instanceOf[T any](r *sagaRow, data T) Instance[T] {
	steps := make([]StepStatus, len(r.Steps))
	for i, s := range r.Steps {
		steps[i] = StepStatus{Name: s.Name, Status: s.Status}
	}
	return Instance[T]{
		Saga: r.saga, ID: r.id, State: r.state(), Reason: r.Reason, Problem: r.Problem, Data: data, Steps: steps, History: r.History,
		Started: r.started, Due: r.limit, Finished: r.finished.Time.UTC(),
	}
}
