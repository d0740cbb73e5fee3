package move

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

// Today's binary never runs on the old server, so the move has only what 0.11.0 has stored.
func TestTheTotalsOfAReleaseServeAMove(t *testing.T) {
	t.Parallel()
	release := site.Release(t, "bcf1323e") // 0.11.0
	for _, to := range destinations {
		t.Run(to.name, func(t *testing.T) {
			t.Parallel()
			s := newShop(t, to)
			s.Binary = release
			s.start()
			open := s.makeHistory()
			endBehind(s)

			s.Binary = site.Binary(t)
			s.poison.Sink = "" // the rows of the dead letters could be published now
			s.move()
			s.write(spread("new", 50, 0, 0)...)
			s.resume()

			s.expectFewRepeats()
			s.expectOpen(open)
			s.expectVerified()
			s.expectPruned(open)
		})
	}
}
