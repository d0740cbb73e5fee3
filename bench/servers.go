package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// partitions is how many partitions every topic of an experiment has.
const partitions = 6

// testbed is what everything is measured on: the broker and the binaries.
type testbed struct {
	kafka    *servers.Broker
	toKafka  *delayer       // leads to a listener that advertises it
	walferry string         // path of the walferry binary
	base     string         // the same of the base build, empty: there is none
	dir      string         // scratch directory
	profiles string         // where each drain of walferry writes a CPU profile, empty: nowhere
	others   []func() error // stop the other brokers
}

// newTestbed starts an empty Kafka broker. The caller must close it.
func newTestbed(ctx context.Context, walferry string) (*testbed, error) {
	binary, err := filepath.Abs(walferry)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(binary); err != nil {
		return nil, fmt.Errorf("the binary to measure, which `make build` makes: %w", err)
	}
	dir, err := os.MkdirTemp("", "walferry-bench-")
	if err != nil {
		return nil, err
	}
	bed := &testbed{walferry: binary, dir: dir}
	if bed.toKafka, err = newDelayer(); err != nil {
		return nil, errors.Join(err, bed.close())
	}
	bed.others = append(bed.others, bed.toKafka.Close)
	const delayed = "DELAYED"
	opts := kafkaOptions()
	opts.Properties["auto.create.topics.enable"] = "true" // Debezium Server creates no topics itself
	opts.Listeners, opts.Advertised = map[string]string{delayed: "PLAINTEXT"}, map[string]string{delayed: bed.toKafka.Addr().String()}
	if bed.kafka, err = servers.Kafka(ctx, opts); err != nil {
		return nil, errors.Join(err, bed.close())
	}
	go bed.toKafka.forward(bed.kafka.ListenerAddr(delayed))
	return bed, nil
}

// startPostgres starts an empty Postgres 18 that runs no checkpoint and no vacuum during a measurement.
func startPostgres(ctx context.Context, fsync bool) (*servers.PG, error) {
	return servers.Postgres(ctx, "18", servers.PostgresOptions{Fsync: fsync, Settings: map[string]string{
		"shared_buffers":        "256MB",
		"max_wal_size":          "64GB",
		"checkpoint_timeout":    "1h",
		"autovacuum":            "off",
		"max_replication_slots": "60",
		"max_wal_senders":       "60",
		"max_connections":       "200",
	}})
}

func kafkaOptions() servers.KafkaOptions {
	return servers.KafkaOptions{HeapMB: 1024, LongLived: true, Properties: map[string]string{
		"log.segment.delete.delay.ms": "1000", // the disk needs the room of deleted topics
	}}
}

// close stops the brokers and removes all files.
func (bed *testbed) close() error {
	err := os.RemoveAll(bed.dir)
	for _, stop := range bed.others {
		err = errors.Join(err, stop())
	}
	if bed.kafka != nil {
		err = errors.Join(err, bed.kafka.Close())
	}
	return err
}
