// Package sagatest runs coordinators and participants in a test, on a real Postgres but without walferry and a broker. It moves the clock,
// and drops, repeats and reorders messages.
//
// The outboxes must be tables. Do not call Engine.Run, and give each parallel test its own tables.
//
// Create a network with [New], and get an engine from [Network.Add], either for each service or one for all. Define and serve the saga on
// these engines, and call [Network.Explore]. It drops, repeats, swaps and delays each message, and crashes each handler before and after
// its commit. It also has long outages, a coordinator that loses its last commits, and late answers of other systems. To go step by step,
// use [Network.Take], [Network.Deliver] and [Network.Advance].
//
// Messages reach their handlers by type, so these tests do not detect a wrong Step.To or a missing subscription.
package sagatest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/inbox"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
	"github.com/walferry/walferry/saga/internal/tables"
)

// Network carries each event of its services' outboxes to all of their handlers. One goroutine at a time may use it.
type Network struct {
	// DeadLetters are the messages that [Network.Settle] has given up: after a permanent error, or after three attempts. The test's log has
	// the errors.
	DeadLetters []outbox.Record

	t        testing.TB
	services []service
	advanced time.Duration            // the sum of all calls of Advance
	written  map[string]time.Duration // by the event's ID: the value of advanced when it was written
	standby  *standby                 // nil unless commits are being lost
	untaken  []outbox.Record
	crash    Fault // what happens to the commits of the present turn
}

type service struct {
	db     inbox.Beginner
	outbox *outbox.Writer
	tables tables.Names
	engine *saga.Engine
	handle subscribe.Handler
}

// New returns a network without services.
func New(t testing.TB) *Network { return &Network{t: t, written: map[string]time.Duration{}} }

// Add returns the engine of another service. It creates the tables of sagas and the outbox if they are missing. handle is what the service
// gives to its consumer, usually Handle of cfg.Router. It may be nil. Without cfg.Log, the engine writes to the test's log.
func (n *Network) Add(cfg saga.Config, handle subscribe.Handler) *saga.Engine {
	n.t.Helper()
	db := cfg.DB
	if db != nil {
		cfg.DB = crashingDB{db, n, len(n.services)}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.NewTextHandler(n.t.Output(), nil))
	}
	engine, err := saga.NewEngine(cfg)
	n.must(err)
	s := service{db: db, outbox: cfg.Outbox, tables: tables.In(cfg.Schema), engine: engine, handle: handle}
	n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
		_, err := tx.Exec(ctx, cfg.Outbox.Schema()+";"+engine.Schema())
		return err
	})
	n.services = append(n.services, s)
	return engine
}

// Take returns the messages that were committed since its last call. They are lost unless the test gives them to [Network.Deliver].
// It reads all rows of the outboxes, so a long test should empty them between its sagas.
func (n *Network) Take() []outbox.Record {
	n.t.Helper()
	n.collect()
	fresh := n.untaken
	n.untaken = nil
	return fresh
}

// collect reads the new messages of the outboxes, and notes their time.
func (n *Network) collect() {
	n.t.Helper()
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			records, err := s.outbox.Records(ctx, tx)
			for _, r := range records {
				id := r.Headers["id"]
				if _, known := n.written[id]; !known {
					n.written[id] = n.advanced
					n.untaken = append(n.untaken, r)
				}
			}
			return err
		})
	}
}

// Deliver hands messages to all services once, in order, and returns the errors of the handlers.
func (n *Network) Deliver(records ...outbox.Record) (err error) {
	for _, r := range records {
		for _, s := range n.services {
			if s.handle != nil {
				err = errors.Join(err, subscribetest.Deliver(n.t.Context(), s.handle, n.aged(r)))
			}
		}
	}
	return err
}

func (n *Network) transact(s service, fn func(context.Context, pgx.Tx) error) {
	n.t.Helper()
	ctx := n.t.Context()
	n.must(pgx.BeginTxFunc(ctx, s.db, pgx.TxOptions{}, func(tx pgx.Tx) error { return fn(ctx, tx) }))
}

func (n *Network) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// Advance lets time pass for timers, time limits, deadlines, holds and waiting steps, and handles those that are due then. It delivers nothing.
//
// The clock is that of Postgres, so Advance moves the due times instead. The ages of sagas stay as they are.
func (n *Network) Advance(d time.Duration) {
	n.t.Helper()
	n.collect()
	n.advanced += d
	moved := map[string]bool{} // services may share their tables
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			var place string
			err := tx.QueryRow(ctx, `SELECT concat_ws('/', extract(epoch FROM pg_postmaster_start_time()), current_database(), $1::text)`, s.tables.Timers).
				Scan(&place)
			if err != nil || moved[place] {
				return err
			}
			moved[place] = true
			var batch pgx.Batch
			for _, table := range s.tables.Timed() {
				batch.Queue(`UPDATE `+table+` SET due_at = due_at - make_interval(secs => $1) WHERE due_at IS NOT NULL`, d.Seconds())
			}
			return tx.SendBatch(ctx, &batch).Close()
		})
	}
	for _, s := range n.services {
		err := s.engine.Tick(n.t.Context())
		if !errors.Is(err, errCrash) {
			n.must(err)
		}
	}
}

// waiting returns the time until the next time limit of each service whose sagas have one, and whether all of those sagas are stuck.
func (n *Network) waiting() (limits []time.Duration, allStuck bool) {
	n.t.Helper()
	allStuck = true
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			var limit time.Duration
			var stuck bool
			err := tx.QueryRow(ctx, `SELECT min(due_at) - now(), bool_and(state = 'stuck') FROM `+s.tables.Instances+`
				WHERE due_at IS NOT NULL HAVING count(*) > 0`).Scan(&limit, &stuck)
			if errors.Is(err, pgx.ErrNoRows) {
				return nil
			}
			limits, allStuck = append(limits, max(limit, 0)), allStuck && stuck
			return err
		})
	}
	return limits, allStuck
}

// hasWokenStep reports whether a step that has returned saga.NotYet is due.
func (n *Network) hasWokenStep() (woken bool) {
	n.t.Helper()
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			return tx.QueryRow(ctx, `SELECT $1 OR EXISTS (SELECT FROM `+s.tables.Barriers+` WHERE due_at <= now() AND state = 'pending')`, woken).Scan(&woken)
		})
	}
	return woken
}

// aged makes the deadline of a command, or the time of a timeout notice, earlier by the time that [Network.Advance] has let pass since the
// message was written.
func (n *Network) aged(m outbox.Record) outbox.Record {
	written, known := n.written[m.Headers["id"]]
	member := map[string]string{".do": "deadline", ".timeout": "written"}[path.Ext(m.Headers["eventType"])]
	if !known || written == n.advanced || member == "" {
		return m
	}
	var members map[string]json.RawMessage
	var at time.Time
	if json.Unmarshal(m.Value, &members) != nil || json.Unmarshal(members[member], &at) != nil {
		return m
	}
	var err error
	members[member], err = json.Marshal(at.Add(written - n.advanced))
	n.must(err)
	m.Value, err = json.Marshal(members)
	n.must(err)
	return m
}

// Scenario is what [Network.Explore] repeats. Each run has a new ID.
type Scenario struct {
	// Start prepares the data of the services, and starts a saga with this ID.
	Start func(id string) error

	// Check compares the data of the services with the outcome of the saga. A fault may turn a success into a compensation.
	Check func(id string) error

	// Answer plays the other systems that steps wait for, such as a payment provider. It is called whenever no message is left. So it should
	// do nothing until it was asked, and it may then answer more than once. It may be nil.
	Answer func(id string) error

	// Seeds is the number of runs with several faults. Each seed always has the same plan.
	Seeds int
}

// Explore runs a scenario without faults, then with each fault in each turn, and then with random combinations. It returns an error for the
// first run that fails its check, or leaves a dead letter or an unfinished saga. The error has the plan, which [Network.Settle] repeats,
// or [Network.Try] if the scenario has an Answer.
//
// After an [Outage], [LoseCommits] or a [LateAnswer], a saga may also be stuck, because a person would then be alerted. Such a run is not
// checked: the test's log has its problem, and the saga is deleted with its barriers.
func (n *Network) Explore(s Scenario) error {
	n.t.Helper()
	turns, err := n.try(s, Plan{})
	if err != nil {
		return err
	}
	if turns == 0 {
		return errors.New("sagatest: Scenario.Start has committed no message")
	}
	for _, plan := range s.plans(turns) {
		if _, err := n.try(s, plan); err != nil {
			return err
		}
	}
	return nil
}

// toRepeat is the number of turns from a lost message to the repeat of its command: the timeout, its notice, and the repeat.
const toRepeat = 3

func (s Scenario) plans(turns int) (all []Plan) {
	faults := append(briefFaults(), Outage, LoseCommits)
	if s.Answer != nil {
		faults = append(faults, LateAnswer)
	}
	for turn := range turns {
		for _, fault := range faults {
			all = append(all, Plan{turn: fault})
		}
		all = append(all,
			// A time limit has a transaction only after a loss.
			Plan{turn: Drop, turn + 1: CrashBeforeCommit},
			Plan{turn: Drop, turn + 1: CrashAfterCommit},
			// Only a second loss compensates the saga. The first message then arrives after the undo.
			Plan{turn: Delay, turn + toRepeat: Drop},
			// A failover while the saga is running, and one that goes back to a repeat.
			Plan{turn: LoseCommits, turn + 2: Failover},
			Plan{turn: Drop, turn + toRepeat: LoseCommits},
		)
	}
	faults = append(faults, Failover)
	for seed := range s.Seeds {
		random, plan := rand.New(rand.NewPCG(uint64(seed), 0)), Plan{}
		turn := random.IntN(turns)
		for range 2 + random.IntN(5) {
			plan[turn] = faults[random.IntN(len(faults))]
			turn += 1 + random.IntN(3)
		}
		all = append(all, plan)
	}
	return all
}

// Try runs a scenario once with a plan, and checks it as [Network.Explore] does.
func (n *Network) Try(s Scenario, plan Plan) error {
	n.t.Helper()
	_, err := n.try(s, plan)
	return err
}

func (n *Network) try(s Scenario, plan Plan) (int, error) {
	n.t.Helper()
	if s.Start == nil || s.Check == nil {
		return 0, errors.New("sagatest: a scenario needs Start and Check")
	}
	id, dead := outbox.NewID().String(), len(n.DeadLetters)
	if err := s.Start(id); err != nil {
		return 0, fmt.Errorf("sagatest: start the scenario: %w", err)
	}
	var answer func() error
	if s.Answer != nil {
		answer = func() error { return s.Answer(id) }
	}
	turns := n.settle(plan, answer)
	open, err := n.unfinished()
	if err == nil && open != nil && open.State == saga.Stuck && plan.mayLeaveStuck() {
		n.t.Logf("stuck and reported with the plan %v: %s", plan, open.Problem)
		n.forget(open)
		return len(turns), nil
	}
	err = errors.Join(s.Check(id), err)
	if open != nil {
		err = errors.Join(err, fmt.Errorf("saga %s %s is %s: %s", open.Saga, open.ID, open.State, open.Problem))
	}
	if len(n.DeadLetters) > dead {
		err = errors.Join(err, errors.New("a message has become a dead letter: see the log of the test"))
	}
	if err != nil {
		return 0, fmt.Errorf("%w\nplan: %#v\nturns: %s", err, plan, strings.Join(turns, ", "))
	}
	return len(turns), nil
}

// unfinished returns a saga that has not ended, or nil.
func (n *Network) unfinished() (*saga.Instance[json.RawMessage], error) {
	for _, s := range n.services {
		page, err := s.engine.List(n.t.Context(), saga.Filter{Limit: 1})
		if err != nil {
			return nil, err
		}
		if len(page.Sagas) > 0 {
			return &page.Sagas[0], nil
		}
	}
	return nil, nil
}

// forget keeps a stuck saga and its holds from acting on the data of later runs.
func (n *Network) forget(stuck *saga.Instance[json.RawMessage]) {
	n.t.Helper()
	for _, s := range n.services {
		for _, table := range []string{s.tables.Instances, s.tables.Barriers} {
			n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, `DELETE FROM `+table+` WHERE saga = $1 AND id = $2`, stuck.Saga, stuck.ID)
				return err
			})
		}
	}
}

// standby has the unfinished sagas of each service as they were at [LoseCommits].
//
// It cannot take back what OnEnd writes to the tables of a service. So it takes over before an OnEnd is committed.
type standby struct {
	services []service
	sagas    [][]storedSaga // by the index of the service
	takeOver bool           // the end of a saga was lost
}

type storedSaga struct {
	Saga, ID, State, Data, Progress string
	Wait                            *time.Duration // until its time limit
}

func (n *Network) newStandby() *standby {
	n.t.Helper()
	copied := &standby{services: n.services}
	for _, s := range n.services {
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			rows, err := tx.Query(ctx, `SELECT saga, id, state, data::text, progress::text, due_at - now() FROM `+s.tables.Instances+`
				WHERE finished_at IS NULL`)
			if err != nil {
				return err
			}
			sagas, err := pgx.CollectRows(rows, pgx.RowToStructByPos[storedSaga])
			copied.sagas = append(copied.sagas, sagas)
			return err
		})
	}
	return copied
}

// commit loses a transaction that ends one of the sagas. Its service believes that it is committed.
func (s *standby) commit(ctx context.Context, tx pgx.Tx, service int) error {
	for _, saga := range s.sagas[service] {
		var ended bool
		err := tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM `+s.services[service].tables.Instances+`
			WHERE saga = $1 AND id = $2 AND finished_at IS NOT NULL)`, saga.Saga, saga.ID).Scan(&ended)
		if err != nil || ended {
			s.takeOver = ended
			return errors.Join(err, tx.Rollback(ctx))
		}
	}
	return tx.Commit(ctx)
}

// failOver puts the sagas back, as rows that another server has written.
func (n *Network) failOver() {
	n.t.Helper()
	if n.standby == nil {
		return
	}
	for i, sagas := range n.standby.sagas {
		s := n.services[i]
		n.transact(s, func(ctx context.Context, tx pgx.Tx) error {
			var batch pgx.Batch
			for _, saga := range sagas {
				batch.Queue(`UPDATE `+s.tables.Instances+` SET state = $3, data = $4::text::json, due_at = now() + $6::interval,
						progress = jsonb_set($5::text::jsonb, '{server}', '"2000-01-01T00:00:00Z"')::json
					WHERE saga = $1 AND id = $2`, saga.Saga, saga.ID, saga.State, saga.Data, saga.Progress, saga.Wait)
			}
			return tx.SendBatch(ctx, &batch).Close()
		})
	}
	n.standby = nil
}

// Settle delivers messages until each saga has ended or stays stuck. Whenever none is left, it moves the clock to the next time limit.
// It returns a line for each turn. The plan may be nil.
func (n *Network) Settle(plan Plan) (turns []string) {
	n.t.Helper()
	return n.settle(plan, nil)
}

func (n *Network) settle(plan Plan, answer func() error) (turns []string) {
	n.t.Helper()
	defer func() { n.standby = nil }()
	r := run{Network: n, plan: plan, answer: answer}
	for len(r.turns) < maxTurns {
		if n.standby != nil && n.standby.takeOver {
			n.failOver()
		}
		r.queue = append(r.queue, n.Take()...)
		if len(r.queue) == 0 {
			r.resumeSteps()
		}
		if len(r.queue) > 0 {
			r.deliverNext()
			continue
		}
		limits, allStuck := n.waiting()
		switch {
		case len(r.backlog) > 0 && (r.outageLeft == 0 || len(limits) == 0):
			r.endOutage()
		case !allStuck:
			r.wait(slices.Min(limits))
		case len(limits) > 0 && (r.inVain < stuckTimeouts || len(r.backlog) > 0):
			r.inVain++
			r.wait(slices.Min(limits))
		case r.answerLate:
			r.answerLate = false
			r.inVain = 0
		case len(r.swapped)+len(r.delayed) > 0:
			r.queue = slices.Concat(r.swapped, r.delayed)
			r.swapped, r.delayed = nil, nil
		default:
			return r.turns
		}
	}
	n.t.Fatalf("the services still send messages after %d turns", maxTurns)
	return nil
}
