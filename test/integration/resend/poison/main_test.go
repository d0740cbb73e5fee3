// Package poison tests events that cannot be published: halts, dead letters, parked keys, retries and skips.
package poison

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
