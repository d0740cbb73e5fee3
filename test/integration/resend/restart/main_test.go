// Package restart tests replays of several databases, and replays that pause walferry.
package restart

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }
