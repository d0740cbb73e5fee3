//go:build kubernetes && linux

// Package kubernetes_test runs the Helm chart with real pods, and with the commands of the manual. `make test-all PART=kubernetes` runs it.
//
// The tests start their own cluster of one node, in Linux namespaces that end with them, and pull no image. The image of walferry is a stand-in:
// the real binary with the settings of deploy/Dockerfile, but without its base image.
package kubernetes_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

var chart = flag.String("chart", "deploy/helm/walferry", "the chart to test; WALFERRY_TEST_BINARY names the binary of its image")

// isolated is set in the environment of the process that runs inside the namespaces.
const isolated = "WALFERRY_TEST_ISOLATED"

// TestMain has three roles: it starts itself in new namespaces, runs the tests there, and is the program of the image "helper".
func TestMain(m *testing.M) {
	var err error
	switch {
	case filepath.Base(os.Args[0]) == "helper":
		err = help(os.Args[1:])
	case os.Getenv(isolated) == "":
		err = runIsolated()
	default:
		os.Exit(site.Main(m))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
