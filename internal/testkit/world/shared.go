package world

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// shared are the servers that the tests of a process use, beside those of package site.
var shared struct {
	postgres  map[string]string // by version: the DSN of an existing server, or "" for one that site starts
	breakable *servers.Broker   // see BreakableKafka
}

// DefaultDelivery is the delivery of new worlds that do not choose one; "" is walferry's own default.
var DefaultDelivery = os.Getenv("WALFERRY_TEST_DELIVERY")

// Main runs the tests, and then stops the servers that they share. It returns the exit code.
func Main(m *testing.M) int {
	shared.postgres = map[string]string{}
	for i, dsn := range servers.PostgresFromEnv() {
		shared.postgres[fmt.Sprintf("existing-%d", i)] = dsn
	}
	if len(shared.postgres) == 0 {
		for _, version := range servers.PostgresVersions() {
			shared.postgres[version] = ""
		}
	}
	return site.Main(m)
}

// Parallel lets a test run beside others. It must not break or configure the shared Kafka, leave a transaction open there,
// publish events to topics without its world's prefix, or limit time or memory.
//
// Tests still take turns if they are given existing Postgres servers, or if all of them write Kafka transactions.
func Parallel(t *testing.T) {
	t.Helper()
	hasOwnPostgres := len(servers.PostgresFromEnv()) == 0
	if hasOwnPostgres && DefaultDelivery != ExactlyOnce {
		t.Parallel()
	}
}

// SharedKafka returns the seed brokers of the Kafka that the tests of this process share. It starts when the first test needs it.
func SharedKafka() []string {
	seeds, err := site.SharedKafka()
	if err != nil { // no test can do without it
		fmt.Fprintln(os.Stderr, "integration tests cannot start:", err)
		os.Exit(1)
	}
	return seeds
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
		t.Run(name, func(t *testing.T) { test(t, AdminDSN(t, name)) })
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

// AdminDSN returns the DSN of the maintenance database of a version. No other test uses that server until t ends.
func AdminDSN(t *testing.T, version string) string {
	t.Helper()
	if existing := shared.postgres[version]; existing != "" {
		return existing
	}
	return site.ReservePostgres(t, version).DSN("postgres")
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
		site.AtExit(broker.Close)
		shared.breakable = broker
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("log of Kafka:\n%s", shared.breakable.Log())
		}
	})
	return shared.breakable
}
