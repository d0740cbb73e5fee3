// Package state tests the stores of checkpoints and decisions, in Kafka and in Postgres.
package state

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
