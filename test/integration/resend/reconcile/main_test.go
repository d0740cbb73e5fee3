// Package reconcile tests the commands that compare the table with the topics: reconcile and prune.
package reconcile

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
