// Package stream tests the way of an event from a commit to a topic: transactions, values, sizes, routes and positions.
package stream

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
