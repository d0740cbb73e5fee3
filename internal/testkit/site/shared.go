package site

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// shared is what the tests of a process have in common. Each part is made when the first test needs it.
var shared struct {
	binary   func() (string, error)
	postgres map[string]func() (*servers.PG, error) // by version
	kafka    func() (*servers.Broker, error)
	queues   func() (*servers.QueueServer, error)
	moto     func() (*servers.QueueServer, error)

	mu      sync.Mutex
	closers []func() error
}

// Main runs the tests, and then stops the servers that they share. It returns the exit code.
func Main(m *testing.M) int {
	ctx := context.Background() //nolint:forbidigo // the servers outlive each test
	shared.binary = sync.OnceValues(func() (string, error) { return usualBinary(ctx) })
	shared.kafka = sync.OnceValues(func() (*servers.Broker, error) { return startKafka(ctx) })
	shared.queues = sync.OnceValues(func() (*servers.QueueServer, error) { return untilExit(servers.ElasticMQ(ctx)) })
	shared.moto = sync.OnceValues(func() (*servers.QueueServer, error) { return untilExit(servers.Moto(ctx)) })
	shared.postgres = map[string]func() (*servers.PG, error){}
	for _, version := range servers.PostgresVersions() {
		shared.postgres[version] = sync.OnceValues(func() (*servers.PG, error) { return startPostgres(ctx, version) })
	}
	code := m.Run()
	for _, closer := range shared.closers {
		if err := closer(); err != nil {
			fmt.Fprintln(os.Stderr, "clean up after the tests:", err)
			code = 1
		}
	}
	return code
}

func startPostgres(ctx context.Context, version string) (*servers.PG, error) {
	pg, err := servers.Postgres(ctx, version, servers.PostgresOptions{QuickConnections: true})
	if err != nil {
		return nil, err
	}
	AtExit(pg.Close)
	return pg, nil
}

func startKafka(ctx context.Context) (*servers.Broker, error) {
	properties := NeverFenced()
	properties["log.cleaner.backoff.ms"] = "500"
	broker, err := servers.Kafka(ctx, servers.KafkaOptions{Properties: properties})
	if err != nil {
		return nil, err
	}
	AtExit(broker.Close)
	return broker, broker.AwaitCoordinator(ctx)
}

func untilExit(server *servers.QueueServer, err error) (*servers.QueueServer, error) {
	if err != nil {
		return nil, err
	}
	AtExit(server.Close)
	return server, nil
}

// SharedElasticMQ returns the stand-in for SQS that the tests of this process share.
func SharedElasticMQ() (*servers.QueueServer, error) { return shared.queues() }

// SharedMoto returns the stand-in for SNS that the tests of this process share.
func SharedMoto() (*servers.QueueServer, error) { return shared.moto() }

// NeverFenced returns the properties of a Kafka that no test kills. Otherwise a busy machine can delay its heartbeats, and it refuses requests.
func NeverFenced() map[string]string { return map[string]string{"broker.session.timeout.ms": "600000"} }

// SharedPostgres returns the server of this version that the tests of this process share.
func SharedPostgres(version string) (*servers.PG, error) { return shared.postgres[version]() }

// SharedBroker returns the Kafka that the tests of this process share, even if WALFERRY_TEST_KAFKA names other brokers.
func SharedBroker() (*servers.Broker, error) { return shared.kafka() }

// SharedKafka returns the seed brokers in WALFERRY_TEST_KAFKA, or else the address of SharedBroker.
func SharedKafka() ([]string, error) {
	if running := servers.KafkaFromEnv(); len(running) > 0 {
		return running, nil
	}
	broker, err := SharedBroker()
	if err != nil {
		return nil, err
	}
	return []string{broker.Addr()}, nil
}

// AtExit has Main call closer after the last test.
func AtExit(closer func() error) {
	shared.mu.Lock()
	defer shared.mu.Unlock()
	shared.closers = append(shared.closers, closer)
}

// usualBinary returns the path in WALFERRY_TEST_BINARY, or builds the binary.
func usualBinary(ctx context.Context) (string, error) {
	if path := os.Getenv("WALFERRY_TEST_BINARY"); path != "" {
		return path, nil
	}
	return Build(ctx)
}

// Build builds walferry as `make build` does, with more flags of `go build`, and returns its path. Main removes it. With -overlay, a test can add
// files to the binary, such as those of a broker.
func Build(ctx context.Context, flags ...string) (string, error) {
	dir, err := os.MkdirTemp("", "walferry-site-")
	if err != nil {
		return "", err
	}
	AtExit(func() error { return os.RemoveAll(dir) })
	// The test may be in another module, which does not have the binary's dependencies.
	root, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/walferry/walferry").Output()
	if err != nil {
		return "", fmt.Errorf("find the module of walferry: %w", err)
	}
	args := append([]string{"build", "-buildvcs=false", "-trimpath", "-ldflags=-s -w", "-o", dir}, flags...)
	cmd := exec.CommandContext(ctx, "go", append(args, "./cmd/walferry")...)
	cmd.Dir, cmd.Env = strings.TrimSpace(string(root)), append(os.Environ(), "CGO_ENABLED=0")
	if output, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build walferry: %w\n%s", err, output)
	}
	return filepath.Join(dir, "walferry"), nil
}

// Binary returns the path of walferry.
func Binary(t testing.TB) string {
	t.Helper()
	path, err := shared.binary()
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// Kafka is SharedKafka for a test that ends if that fails.
func Kafka(t testing.TB) []string {
	t.Helper()
	brokers, err := SharedKafka()
	if err != nil {
		t.Fatal(err)
	}
	return brokers
}
