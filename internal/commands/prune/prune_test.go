package prune

import (
	"math/rand/v2"
	"testing"

	"github.com/walferry/walferry/internal/table"
)

// history runs random steps. Each seed has few kinds of trouble, so that one does not hide the effect of another.
func (s *scene) history(troubles ...func()) {
	steps := []func(){s.insert, s.insert, s.insert, s.insert, s.commitAll, s.publish, s.publish, s.closeLetter, s.purgeLetters, s.startSession, s.prune, s.prune}
	for _, trouble := range append(troubles, s.expireLetter, s.recreateTopic, s.reportLoss, s.skipRows, s.settle) {
		if s.random.IntN(3) == 0 {
			steps = append(steps, trouble)
		}
	}
	for range 30 {
		steps[s.random.IntN(len(steps))]()
	}
	s.prune()
	s.settle()
	s.prune()
}

func TestOnlyDeliveredRowsOfASlotAreDeleted(t *testing.T) {
	eachSeed(t, func(m *model) {
		s := newScene(m, false)
		if m.random.IntN(3) == 0 { // rows from before the slot
			m.insert()
			m.commitAll()
			for _, r := range m.rows {
				r.passed = true
			}
			m.doubted = true
		}
		s.startSession()
		s.history(s.updateRow, s.updateRow, s.resetStatistics)
	})
}

func TestOnlyDeliveredRowsOfPollingAreDeleted(t *testing.T) {
	eachSeed(t, func(m *model) {
		s := newScene(m, true)
		s.history(s.changeStatus, s.moveTable)
	})
}

// In a copy of the table, the mark of a dead letter's row looks like that of another relay. The row is all that is left of the event.
func TestAMovedRowStaysIfItsDeadLetterHasExpired(t *testing.T) {
	s := newScene(&model{t: t, random: rand.New(rand.NewPCG(0, 0)), nextXID: 1000}, true)
	r := &modelRow{id: "1", key: "k", xid: s.newXID(), leaf: presentLeaf, old: true, class: table.ClassDelivered, passed: true}
	s.rows, s.marks = append(s.rows, r), true
	s.addLetter(r)
	s.moveTable()
	s.expireLetter()
	s.must(Run(t.Context(), s.options()))
	if len(s.removed) > 0 {
		s.fail(r, "is deleted")
	}
}
