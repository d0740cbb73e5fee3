// Command temporal is the shop with a fourth style: a Temporal workflow. Start reading in workflow.go.
// It is a module of its own, so that the other styles do not need the Temporal SDK.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"

	"go.temporal.io/sdk/client"
	"go.temporal.io/sdk/contrib/opentelemetry"
	"go.temporal.io/sdk/interceptor"

	"github.com/walferry/walferry/examples/shop"
	"github.com/walferry/walferry/examples/shop/internal/harness"
	"github.com/walferry/walferry/examples/shop/service"
)

func main() {
	const variable = "SHOP_TEMPORAL" // the services inherit the server's address from the harness
	addr := cmp.Or(os.Getenv(variable), harness.FreeAddr())
	c, err := newClient(addr)
	if err := errors.Join(err, os.Setenv(variable, addr)); err != nil {
		slog.Error("create the Temporal client", "error", err)
		os.Exit(1)
	}
	os.Exit(harness.Main(append(harness.Styles(), harness.Style{
		Style:  style(c, "shop"),
		Server: func(dir string) (*harness.Process, error) { return server(addr, dir) },
	})))
}

func style(c client.Client, queue string) shop.Style {
	return shop.Style{Name: "temporal", Order: func(s *service.Service) error { return Order(s, c, queue) }, Payment: Payment, Inventory: Inventory}
}

// newClient returns a client that carries the trace through workflows and activities. It connects when it is first used.
func newClient(addr string) (client.Client, error) {
	tracing, err := opentelemetry.NewTracingInterceptor(opentelemetry.TracerOptions{})
	if err != nil {
		return nil, err
	}
	return client.NewLazyClient(client.Options{HostPort: addr, Logger: slog.Default(), Interceptors: []interceptor.ClientInterceptor{tracing}})
}

// server returns a real Temporal server. Its data is in an SQLite file, so it survives a kill.
func server(addr, dir string) (*harness.Process, error) {
	path, err := exec.LookPath("temporal")
	if err != nil {
		return nil, fmt.Errorf("%w: install the Temporal CLI, see https://docs.temporal.io/cli", err)
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	// The server listens before its start is complete. On a busy machine, that start can exceed its own time limit.
	return &harness.Process{Name: "temporal", Addr: addr, Banner: "Metrics:", Retries: 3, Args: []string{
		path, "server", "start-dev", "--headless", "--ip", host, "--port", port, "--db-filename", filepath.Join(dir, "temporal.db"),
		"--sqlite-pragma", "journal_mode=WAL", "--sqlite-pragma", "synchronous=OFF", "--sqlite-pragma", "cache_size=-200000",
		// These four save CPU: internal queues are read less often, and the search index, which the shop does not use, lags.
		"--dynamic-config-value", "history.timerProcessorMaxPollRPS=5", "--dynamic-config-value", "history.transferProcessorMaxPollRPS=10",
		"--dynamic-config-value", "history.visibilityProcessorMaxPollRPS=1", "--dynamic-config-value", "history.visibilityTaskBatchSize=1",

		"--dynamic-config-value", "system.enableEagerWorkflowStart=true",
		"--dynamic-config-value", "matching.numTaskqueueReadPartitions=1", "--dynamic-config-value", "matching.numTaskqueueWritePartitions=1",
	}}, nil
}
