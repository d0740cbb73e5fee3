//go:build faults

package faults

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// replayWhileItRuns replays while the bridge runs.
func replayWhileItRuns(f *faultRun) {
	for _, version := range []string{"14", "18"} {
		f.Run(version, func(t *testing.T) {
			admin := world.AdminDSN(t, version)
			events, copies := world.ReplayingUnderLoad(t, admin, 20, world.NewSeed(t))
			f.events += events
			f.note("%d events replayed, Postgres %s;", copies, version)
		})
	}
}
