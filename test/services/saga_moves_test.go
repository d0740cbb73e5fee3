package services

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/consume/subscribe/subscribetest"
	"github.com/walferry/walferry/outbox"
	"github.com/walferry/walferry/saga"
)

// movedBank has a saga whose first command waits on the topic of an old service. The bank's definition sends that step to the bank.
type movedBank struct {
	*bank
	old     *subscribe.Router // it has its own barriers, and shares the table calls
	waiting outbox.Record
	echoes  bool // participants of release 0.4.0 do not copy the member to
}

func newMovedBank(t *testing.T, steps, reject string, echoes bool) *movedBank {
	m := &movedBank{bank: parallelBank(t, steps), old: new(subscribe.Router), echoes: echoes}
	cfg := m.cfg
	cfg.Router = m.old
	cfg.Schema = "former"
	m.exec("CREATE SCHEMA former;" + saga.Schema(cfg.Schema))
	engine, err := saga.NewEngine(cfg)
	must(t, err)
	_, err = saga.Serve(engine, saga.Participant[transfer]{
		Saga: "move", Step: "a",
		Do:   func(ctx context.Context, tx pgx.Tx, _ *transfer) error { return m.note(ctx, tx, "1", "old do") },
		Undo: func(ctx context.Context, tx pgx.Tx, _ transfer) error { return m.note(ctx, tx, "1", "old undo") },
	})
	must(t, err)

	before := saga.Definition[transfer]{Name: "move"}
	for step := range strings.FieldsSeq(steps) {
		before.Steps = append(before.Steps, saga.Step{Name: step[:1], To: "old", Timeout: stepTimeout, Pivot: strings.Contains(step, "!")})
	}
	coordinator, err := saga.Define(engine, before)
	must(t, err)
	must(t, m.commit(func(ctx context.Context, tx pgx.Tx) error {
		_, err := coordinator.Start(ctx, tx, "1", transfer{Reject: reject, Receipts: m.receipts})
		return err
	}))
	m.exec("INSERT INTO saga_instances TABLE former.saga_instances")
	m.waiting = m.Take()[0]
	return m
}

// take returns the new messages, as the participants' release writes its replies.
func (m *movedBank) take() []outbox.Record {
	messages := m.Take()
	for i, message := range messages {
		if !m.echoes && !isCommand(message) {
			messages[i].Value = bytes.Replace(message.Value, []byte(`"to":`), []byte(`"unknown":`), 1)
		}
	}
	return messages
}

// deliver hands over the messages and all that follow from them.
func (m *movedBank) deliver(messages ...outbox.Record) {
	m.t.Helper()
	for ; len(messages) > 0; messages = m.take() {
		must(m.t, m.Deliver(messages...))
	}
}

func (m *movedBank) retry() []outbox.Record {
	m.t.Helper()
	must(m.t, m.engine.Retry(m.t.Context(), "move", "1", "the step has moved"))
	return m.take()
}

// startOldService returns its reply to the command that has waited.
func (m *movedBank) startOldService() []outbox.Record {
	m.t.Helper()
	must(m.t, subscribetest.Deliver(m.t.Context(), m.old.Handle, m.waiting))
	return m.take()
}

func TestSagaIsStuckIfAMovedStepRunsAtItsOldAddress(t *testing.T) {
	t.Parallel()
	oldIsLast := func(m *movedBank) {
		m.deliver(m.retry()...)
		m.deliver(m.startOldService()...)
	}
	oldIsFirst := func(m *movedBank) {
		m.deliver(slices.Concat(m.retry(), m.startOldService())...)
	}
	duringTheUndo := func(m *movedBank) {
		must(m.t, m.engine.Cancel(m.t.Context(), "move", "1", "too slow"))
		undo := m.take()
		m.deliver(slices.Concat(m.startOldService(), undo)...)
	}
	for name, c := range map[string]struct {
		steps, reject string
		play          func(*movedBank)
		calls         string
		outcome       saga.State
	}{
		"after the compensation": {"a b", "b", oldIsLast, "do a, undo a, compensated, old do", saga.Compensated},
		"after the pivot":        {"a!", "", oldIsLast, "do a, completed, old do", saga.Completed},
		"before the new one":     {"a b", "", oldIsFirst, "old do, do a, do b, completed", saga.Completed},
		"during the undo":        {"a b", "", duringTheUndo, "old do, compensated", saga.Compensated},
	} {
		for release, echoes := range map[string]bool{"today": true, "5ef01bc9": false} {
			t.Run(name+"/"+release, func(t *testing.T) {
				m := newMovedBank(t, c.steps, c.reject, echoes)
				c.play(m)
				m.wantStuck("1", "a: the step was sent to several addresses", c.calls)
				must(t, m.engine.Resolve(t.Context(), "move", "1", c.outcome, "refunded by hand"))
				if echoes {
					m.deliver(m.startOldService()...) // the person knows of this already
				}
				m.want("1", c.outcome, c.calls)
			})
		}
	}
}

// The first command is of a coordinator of release 0.4.0, so only the new service names its address.
func TestSagaIsStuckIfOnlyOneOfTwoRepliesHasAnAddress(t *testing.T) {
	m := newMovedBank(t, "a!", "", false)
	repeat := m.retry()
	m.deliver(m.startOldService()...)
	m.echoes = true
	m.deliver(repeat...)
	m.wantStuck("1", "several addresses", "old do, completed, do a")
}

func TestSagaIsNotStuckIfOneParticipantRunsAMovedStep(t *testing.T) {
	t.Parallel()
	t.Run("the new one replies twice", func(t *testing.T) {
		m := newMovedBank(t, "a b", "b", true)
		repeats := slices.Concat(m.retry(), m.retry())
		m.deliver(repeats...)
		m.deliver(repeats...)
		m.want("1", saga.Compensated, "do a, undo a, compensated")
	})
	t.Run("the new one names no address", func(t *testing.T) {
		m := newMovedBank(t, "a b", "", false)
		m.deliver(m.retry()...)
		m.want("1", saga.Completed, "do a, do b, completed")
	})
	t.Run("the old one replies twice before a repeat", func(t *testing.T) {
		m := newMovedBank(t, "a b", "", false)
		m.deliver(slices.Concat(m.startOldService(), m.startOldService())...)
		m.want("1", saga.Completed, "old do, do b, completed")
	})
}
