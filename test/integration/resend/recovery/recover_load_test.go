package recovery

import (
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

// Slots are lost under load, while a bridge runs and while none does.
func TestRecoverUnderLoad(t *testing.T) { world.LosingSlots(t, "18", 3, world.NewSeed(t)) }
