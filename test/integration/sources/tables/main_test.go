// Package tables tests outbox tables that change under a running bridge: DDL, migrations, partitions and moves.
package tables

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
