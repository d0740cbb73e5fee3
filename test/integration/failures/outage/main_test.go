// Package outage tests short faults under load: kills, restarts of Postgres and Kafka, and broken networks.
package outage

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
