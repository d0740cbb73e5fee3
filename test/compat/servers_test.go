package compat

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// kafkaAddr starts the broker when the first test needs it.
var kafkaAddr = sync.OnceValues(func() (string, error) {
	properties := site.NeverFenced()
	properties["num.partitions"] = "1"
	broker, err := servers.Kafka(context.Background(), servers.KafkaOptions{Properties: properties})
	if err != nil {
		return "", err
	}
	site.AtExit(broker.Close)
	return broker.Addr(), nil
})

var kafkaClient = sync.OnceValues(func() (*kgo.Client, error) {
	addr, err := kafkaAddr()
	if err != nil {
		return nil, err
	}
	return kgo.NewClient(kgo.SeedBrokers(addr), kgo.RecordPartitioner(kgo.ManualPartitioner()))
})

// postgresVersion is that of the recordings. Another version may give the same tables other OIDs.
const postgresVersion = "18"

func startPostgres(ctx context.Context) (*servers.PG, error) {
	// The tables have a few rows, and each command opens connections, which cost less with little shared memory.
	settings := map[string]string{"shared_buffers": "16MB", "autovacuum": "off", "jit": "off"}
	return servers.Postgres(ctx, postgresVersion, servers.PostgresOptions{Settings: settings})
}

// idlePostgres has the servers that no test uses now. Tests take turns, because slots and the WAL belong to a
// whole server.
var idlePostgres = make(chan *servers.PG, 64)

// borrowDatabase returns the DSN of an empty database, on a server that the test has to itself until it ends.
func borrowDatabase(t *testing.T) string {
	t.Helper()
	var pg *servers.PG
	select {
	case pg = <-idlePostgres:
	default:
		pg = must(startPostgres(t.Context()))(t)
		site.AtExit(pg.Close)
	}
	ctx := context.WithoutCancel(t.Context())
	admin := must(pgx.Connect(ctx, pg.DSN("postgres")))(t)
	must(admin.Exec(ctx, "create database shop strategy file_copy"))(t)
	t.Cleanup(func() {
		defer admin.Close(ctx)
		must(admin.Exec(ctx, "select pg_terminate_backend(pid, 60000) from pg_stat_activity where datname = 'shop'"))(t)
		must(admin.Exec(ctx, "drop database shop with (force)"))(t) // with its slots
		select {
		case idlePostgres <- pg:
		default:
		}
	})
	return pg.DSN("shop")
}
