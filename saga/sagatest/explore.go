package sagatest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// Scenario is what [Network.Explore] repeats. Each run has a new ID.
type Scenario struct {
	// Start prepares the data of the services, and starts a saga with this ID.
	Start func(id string) error

	// Check compares the data of the services with the outcome of the saga. A fault may turn a success into a compensation.
	Check func(id string) error

	// Seeds is the number of runs with several faults. Each seed always has the same plan.
	Seeds int
}

// Explore runs a scenario without faults, then with each fault in each turn, and then with random combinations. It returns an error for the
// first run that fails its check, or leaves a dead letter or an unfinished saga. The error has the plan, which [Network.Settle] repeats.
func (n *Network) Explore(s Scenario) error {
	n.t.Helper()
	if s.Start == nil || s.Check == nil {
		return errors.New("sagatest: a scenario needs Start and Check")
	}
	turns, err := n.try(s, Plan{})
	if err != nil {
		return err
	}
	if turns == 0 {
		return errors.New("sagatest: Scenario.Start has committed no message")
	}
	for _, plan := range plans(turns, s.Seeds) {
		if _, err := n.try(s, plan); err != nil {
			return err
		}
	}
	return nil
}

func plans(turns, seeds int) (all []Plan) {
	faults := allFaults()
	for turn := range turns {
		for _, fault := range faults {
			all = append(all, Plan{turn: fault})
		}
		// A time limit has a transaction only after a loss.
		all = append(all, Plan{turn: Drop, turn + 1: CrashBeforeCommit}, Plan{turn: Drop, turn + 1: CrashAfterCommit})
	}
	for seed := range seeds {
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

func (n *Network) try(s Scenario, plan Plan) (int, error) {
	n.t.Helper()
	id, dead := outbox.NewID().String(), len(n.DeadLetters)
	if err := s.Start(id); err != nil {
		return 0, fmt.Errorf("sagatest: start the scenario: %w", err)
	}
	turns := n.Settle(plan)
	err := errors.Join(s.Check(id), n.unfinished())
	if len(n.DeadLetters) > dead {
		err = errors.Join(err, errors.New("a message has become a dead letter: see the log of the test"))
	}
	if err != nil {
		return 0, fmt.Errorf("%w\nplan: %#v\nturns: %s", err, plan, strings.Join(turns, ", "))
	}
	return len(turns), nil
}

func (n *Network) unfinished() error {
	for _, s := range n.services {
		page, err := s.engine.List(n.t.Context(), saga.Filter{Limit: 1})
		if err != nil {
			return err
		}
		if len(page.Sagas) > 0 {
			open := page.Sagas[0]
			return fmt.Errorf("saga %s %s is %s: %s", open.Saga, open.ID, open.State, open.Problem)
		}
	}
	return nil
}
