// Package oncall tests what a person on call does: pause, reload, find and tail, with the binary and real servers.
package oncall

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }
