// Package oncall tests what a person on call sees and does: status, doctor and the page; pause, reload and find, beyond what test/integration/commands/scenarios has.
// With the tag prometheus it also tests alerts, runbooks and the dashboard.
package oncall

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }
