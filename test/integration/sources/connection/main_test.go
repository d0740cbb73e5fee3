// Package connection tests logins and connections: TLS, SASL, IAM, proxies, and the limits of managed servers.
package connection

import (
	"os"
	"testing"

	"github.com/walferry/walferry/internal/testkit/world"
)

func TestMain(m *testing.M) { os.Exit(world.Main(m)) }
