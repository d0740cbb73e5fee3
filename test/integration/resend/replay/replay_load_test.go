package replay

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// Replays from saved positions, while the bridge runs under load.
func TestReplayUnderLoad(t *testing.T) {
	world.ReplayingUnderLoad(t, world.Newest(t), 4, world.NewSeed(t))
}
