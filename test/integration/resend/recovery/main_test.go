// Package recovery tests gaps: how a lost slot is noticed, and how recover closes what it leaves.
package recovery

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
