//go:build faults

package faults

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// loseSlots loses slots and recovers them.
func loseSlots(f *faultRun) {
	for _, version := range []string{"14", "18"} {
		f.Run(version, func(t *testing.T) {
			events, resent := world.LosingSlots(t, version, 20, world.NewSeed(t))
			f.events += events
			f.note("%d of %d events sent again, Postgres %s;", resent, events, version)
		})
	}
}
