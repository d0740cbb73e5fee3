// Package tenants tests a pattern whose tables come and go.
package tenants

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }
