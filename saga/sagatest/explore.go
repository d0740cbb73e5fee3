package sagatest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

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

func (p Plan) mayLeaveStuck() bool {
	for _, fault := range p {
		if fault == Outage || fault == LoseCommits || fault == LateAnswer {
			return true
		}
	}
	return false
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
