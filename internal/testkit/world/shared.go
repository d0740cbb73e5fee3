package world

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// shared are the servers that the tests of a process use side by side. A test that breaks a server starts its own.
var shared struct {
	postgres  map[string]*lazyPostgres
	breakable *servers.Broker // see BreakableKafka
}

// DefaultDelivery is the delivery of new worlds that do not choose one; "" is walferry's own default.
var DefaultDelivery = os.Getenv("WALFERRY_TEST_DELIVERY")

// lazyPostgres starts when the first test needs it.
type lazyPostgres struct {
	version string
	dsn     string // of an existing server
	once    sync.Once
	server  *servers.PG
	err     error
}

// admin returns the DSN of the server's maintenance database.
func (l *lazyPostgres) admin(ctx context.Context) (string, error) {
	if l.dsn != "" {
		return l.dsn, nil
	}
	l.once.Do(func() { l.server, l.err = servers.Postgres(ctx, l.version, servers.PostgresOptions{}) })
	if l.err != nil {
		return "", l.err
	}
	return l.server.DSN("postgres"), nil
}

// Main runs the tests, and then stops the servers that they share. It returns the exit code.
func Main(m *testing.M) int {
	shared.postgres = map[string]*lazyPostgres{}
	for _, version := range servers.PostgresVersions() {
		shared.postgres[version] = &lazyPostgres{version: version}
	}
	if dsns := servers.PostgresFromEnv(); len(dsns) > 0 {
		clear(shared.postgres)
		for i, dsn := range dsns {
			shared.postgres[fmt.Sprintf("existing-%d", i)] = &lazyPostgres{dsn: dsn}
		}
	}
	defer func() {
		if shared.breakable != nil {
			_ = shared.breakable.Close()
		}
		for _, l := range shared.postgres {
			if l.server != nil {
				_ = l.server.Close()
			}
		}
	}()
	return site.Main(m)
}

// SharedBroker returns the broker that the tests of this process share, or nil if WALFERRY_TEST_KAFKA names brokers.
var SharedBroker = sync.OnceValue(func() *servers.Broker {
	if len(servers.KafkaFromEnv()) > 0 {
		return nil
	}
	properties := site.NeverFenced()
	properties["log.cleaner.backoff.ms"] = "500"
	broker, err := servers.Kafka(context.Background(), servers.KafkaOptions{Properties: properties})
	if err != nil { // no test can do without it
		fmt.Fprintln(os.Stderr, "integration tests cannot start:", err)
		os.Exit(1)
	}
	site.AtExit(broker.Close)
	return broker
})

// SharedKafka returns the seed brokers of the Kafka that the tests of this process share. It starts when the first test needs it.
func SharedKafka() []string {
	if broker := SharedBroker(); broker != nil {
		return []string{broker.Addr()}
	}
	return servers.KafkaFromEnv()
}

// OnEveryPostgres runs a test against each version: a test of what Postgres itself changes from version to version.
func OnEveryPostgres(t *testing.T, test func(t *testing.T, admin string)) {
	t.Helper()
	onPostgres(t, slices.Sorted(maps.Keys(shared.postgres)), test)
}

// OnOldestAndNewestPostgres runs a test against two versions, or against each with WALFERRY_TEST_EVERY=1.
func OnOldestAndNewestPostgres(t *testing.T, test func(t *testing.T, admin string)) {
	t.Helper()
	onPostgres(t, OldestAndNewest(slices.Sorted(maps.Keys(shared.postgres))), test)
}

// OldestAndNewest returns the first and the last of the versions, or all with WALFERRY_TEST_EVERY=1.
func OldestAndNewest(versions []string) []string {
	if last := len(versions) - 1; last > 0 && os.Getenv("WALFERRY_TEST_EVERY") == "" {
		return []string{versions[0], versions[last]}
	}
	return versions
}

func onPostgres(t *testing.T, names []string, test func(t *testing.T, admin string)) {
	t.Helper()
	for _, name := range names {
		l := shared.postgres[name]
		t.Run(name, func(t *testing.T) {
			admin, err := l.admin(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			test(t, admin)
		})
	}
}

// Newest returns the DSN of the newest version, for tests that one version is enough for.
func Newest(t *testing.T) string {
	t.Helper()
	return AdminDSN(t, slices.Max(slices.Collect(maps.Keys(shared.postgres))))
}

// Oldest returns that of the oldest version, which is another cluster.
func Oldest(t *testing.T) string {
	t.Helper()
	return AdminDSN(t, slices.Min(slices.Collect(maps.Keys(shared.postgres))))
}

func AdminDSN(t *testing.T, version string) string {
	t.Helper()
	admin, err := shared.postgres[version].admin(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return admin
}

// BreakableKafka returns a broker that tests may break, one test at a time, as long as
// they leave it running.
func BreakableKafka(t *testing.T) *servers.Broker {
	t.Helper()
	if shared.breakable == nil {
		broker, err := servers.Kafka(context.Background(), servers.KafkaOptions{})
		if err != nil {
			t.Fatal(err)
		}
		shared.breakable = broker
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of Kafka:\n%s", shared.breakable.Log())
		}
	})
	return shared.breakable
}
