// Package integration proves walferry on real servers: Postgres 14 to 18 and Apache Kafka,
// fetched by `make servers`, or those that WALFERRY_TEST_POSTGRES (DSNs, comma-separated)
// and WALFERRY_TEST_KAFKA (brokers) name. Missing servers are a failure.
package integration

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// shared are the servers that tests use side by side. A test that breaks a server
// starts its own.
var shared struct {
	kafka    []string
	broker   *servers.Broker // of kafka, nil if that existed before
	postgres map[string]*lazyPostgres
	dir      string // for what is built once

	delivery  string          // of new worlds that do not choose one, "": the default
	breakable *servers.Broker // see breakableKafka
	summary   string          // the last that is printed, of suites that have one
}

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

func TestMain(m *testing.M) {
	flag.Parse()
	code, err := run(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "integration tests cannot start:", err)
		code = 1
	}
	fmt.Print(shared.summary)
	os.Exit(code)
}

func run(m *testing.M) (code int, err error) {
	if flag.Lookup("test.list").Value.String() != "" { // needs no servers
		return m.Run(), nil
	}
	if shared.dir, err = os.MkdirTemp("", "walferry-test-"); err != nil {
		return 1, err
	}
	defer func() { _ = os.RemoveAll(shared.dir) }()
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
	if shared.kafka = servers.KafkaFromEnv(); len(shared.kafka) == 0 {
		broker, err := servers.Kafka(context.Background(), servers.KafkaOptions{Properties: map[string]string{"log.cleaner.backoff.ms": "500"}})
		if err != nil {
			return 1, err
		}
		defer func() { _ = broker.Close() }()
		shared.kafka, shared.broker = []string{broker.Addr()}, broker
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
	return m.Run(), nil
}

// onEveryPostgres runs a test against each version: a test of what Postgres itself changes from version to version.
func onEveryPostgres(t *testing.T, test func(t *testing.T, admin string)) {
	t.Helper()
	onPostgres(t, slices.Sorted(maps.Keys(shared.postgres)), test)
}

// onOldestAndNewestPostgres runs a test against two versions, or against each with WALFERRY_TEST_EVERY=1.
func onOldestAndNewestPostgres(t *testing.T, test func(t *testing.T, admin string)) {
	t.Helper()
	onPostgres(t, oldestAndNewest(slices.Sorted(maps.Keys(shared.postgres))), test)
}

// oldestAndNewest returns the first and the last of the versions, or all with WALFERRY_TEST_EVERY=1.
func oldestAndNewest(versions []string) []string {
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

// newest returns the DSN of the newest version, for tests that one version is enough for.
func newest(t *testing.T) string {
	t.Helper()
	return adminDSN(t, slices.Max(slices.Collect(maps.Keys(shared.postgres))))
}

// oldest returns that of the oldest version, which is another cluster.
func oldest(t *testing.T) string {
	t.Helper()
	return adminDSN(t, slices.Min(slices.Collect(maps.Keys(shared.postgres))))
}

func adminDSN(t *testing.T, version string) string {
	t.Helper()
	admin, err := shared.postgres[version].admin(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	return admin
}
