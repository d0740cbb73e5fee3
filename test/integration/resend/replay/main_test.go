// Package replay tests replays from the WAL and from the table, and the retention of WAL for them.
package replay

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
