// Package formats tests what records look like: Debezium's formats, CloudEvents, and the schema registry.
package formats

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
