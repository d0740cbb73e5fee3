package move

import (
	"slices"
	"testing"
)

func TestAMovePublishesOnlyTheMissingRows(t *testing.T) {
	withEach(t, func(s *shop) {
		s.start()
		old := s.sendYear()
		s.expectVerified()
		s.expire()
		s.attach(old[1000].beside("new0"))
		s.stop()
		s.write(aged("new0", 0))

		s.move()
		s.write(aged("new0", 0))
		s.Do(exitRefused, "run")
		s.resume()
		s.send(aged("new0", 0))

		s.expectOnce()
		s.expectVerified()
	})
}

func TestDeadLettersKeepTheirMeaningAfterAMove(t *testing.T) {
	withEach(t, func(s *shop) {
		s.burn(s.pg, 5000)
		s.start()
		old := s.sendYear()
		open := old[500].beside("open")
		s.sendLetter(open)
		s.sendDiscarded(old[1500].beside("discarded"))
		s.expire()
		s.stop()

		s.move()
		s.poison.Sink = "" // both rows could be published now
		s.configure()
		s.resume()

		s.expectOnce()
		s.expectOpen(open)
		s.expectPruned(open)
	})
}

// expectOpen requires that this row has the only open dead letter.
func (s *shop) expectOpen(letter row) {
	s.T.Helper()
	if got := s.openLetters(); !slices.Equal(got, []string{letter.id()}) {
		s.T.Errorf("got the open dead letters %v, want %s", got, letter.id())
	}
}

// expectPruned requires that prune deletes all rows that are older than a day, except these.
func (s *shop) expectPruned(kept ...row) {
	s.T.Helper()
	said := s.Do(0, "prune --keep 1d")

	left := s.count("walferry_order < now() - interval '1 day'")
	if left != len(kept) {
		s.T.Errorf("prune has left %d old rows, want %d: %s", left, len(kept), said)
	}
	for _, r := range kept {
		if !s.has(r) {
			s.T.Errorf("prune has deleted the row of %s", r.key)
		}
	}
}
