// Package setup tests what prepares and checks a deployment: init, drop, doctor, config new, exit codes, and the quick start.
package setup

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
