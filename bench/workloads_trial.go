package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// workloadTrial is the run of one cell. It has databases and slots of its own.
type workloadTrial struct {
	cell
	h      *harness
	pg     *servers.PG
	id     string
	events int64
	limit  time.Duration

	out      outlet
	family   family
	proxy    *delayer    // to the broker
	conns    []*pgx.Conn // one for each database
	cleanups []func(context.Context) error
}

func (t *workloadTrial) run(ctx context.Context) (b Burst, err error) {
	defer func() {
		for _, cleanup := range slices.Backward(t.cleanups) {
			err = errors.Join(err, cleanup(context.WithoutCancel(ctx)))
		}
	}()
	b = Burst{Broker: t.broker, Workload: t.name, Contestant: t.contestant, Round: t.round, Events: t.events}
	cmd, err := t.prepare(ctx)
	if err != nil {
		return b, err
	}
	if t.missing {
		b.Topics = min(t.family.topics, int(t.events))
	}
	if b.RoundTrip, err = realRoundTrip(max(near, t.toBroker, t.toPostgres)); err != nil {
		return b, err
	}
	before, err := t.family.count(ctx)
	if err != nil {
		return b, err
	}
	explain, err := logged(cmd, filepath.Join(t.h.bed.dir, t.id+".log"))
	if err != nil {
		return b, err
	}
	observed := make(chan struct{})
	used, err := measure(ctx, cmd, func(ctx context.Context) error {
		defer close(observed)
		defer time.AfterFunc(2*time.Second, func() { _ = cmd.Process.Kill() }) // a slow one goes on publishing after SIGTERM
		return t.observe(ctx, &b, before)
	})
	if cmd.Process != nil {
		<-observed
	}
	b.PeakRSS, b.CPU = used.peakRSS, used.cpu.total()
	return b, explain(err)
}

// prepare makes topics, databases and proxies, and returns the command of the contestant.
func (t *workloadTrial) prepare(ctx context.Context) (cmd *exec.Cmd, err error) {
	if t.out, err = t.h.outlet(ctx, t.broker); err != nil {
		return nil, err
	}
	if t.family, err = t.out.family(ctx, t.id, t.workload); err != nil {
		return nil, err
	}
	t.cleanups = append(t.cleanups, t.family.remove)
	for i := range max(t.databases, 1) {
		if err := t.addDatabase(ctx, fmt.Sprintf("%s_%d", t.id, i)); err != nil {
			return nil, err
		}
	}
	t.proxy = t.h.bed.toKafka
	if t.broker != kafkaName {
		if t.proxy, err = t.proxyTo(t.out.Addr()); err != nil {
			return nil, err
		}
	}
	t.proxy.set(0) // for `walferry init`
	defer t.proxy.set(cmp.Or(t.toBroker, near))
	port := t.pg.Port()
	if t.toPostgres > 0 {
		proxy, err := t.proxyTo(fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			return nil, err
		}
		defer proxy.set(t.toPostgres)
		port = proxy.Addr().(*net.TCPAddr).Port
	}
	if t.contestant == debezium {
		return t.debezium(ctx, port)
	}
	return t.walferry(ctx, port)
}

func (t *workloadTrial) proxyTo(server string) (*delayer, error) {
	d, err := newDelayer()
	if err == nil {
		go d.forward(server)
		t.cleanups = append(t.cleanups, func(context.Context) error { return d.Close() })
	}
	return d, err
}

// viaProxy replaces the broker's port in a contestant's configuration.
func (t *workloadTrial) viaProxy(keys string) string {
	_, direct, _ := net.SplitHostPort(t.out.Addr())
	_, delayed, _ := net.SplitHostPort(t.proxy.Addr().String())
	return strings.NewReplacer(":"+direct, ":"+delayed, "port="+direct, "port="+delayed).Replace(keys)
}

func (t *workloadTrial) tableNames() []string {
	names := []string{"outbox"}
	for i := 1; i < t.tables; i++ {
		names = append(names, fmt.Sprint("outbox_", i))
	}
	return names
}

func (t *workloadTrial) addDatabase(ctx context.Context, name string) error {
	if err := execute(ctx, t.pg.DSN("postgres"), "CREATE DATABASE "+name); err != nil {
		return err
	}
	t.cleanups = append(t.cleanups, func(ctx context.Context) error {
		return execute(ctx, t.pg.DSN("postgres"), "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = '"+name+"'", "DROP DATABASE "+name)
	})
	conn, err := pgx.Connect(ctx, t.pg.DSN(name))
	if err != nil {
		return err
	}
	t.conns, t.cleanups = append(t.conns, conn), append(t.cleanups, conn.Close)
	sql := strings.Replace(schema, "{payload}", "json", 1)
	for _, table := range t.tableNames()[1:] {
		sql += fmt.Sprintf("CREATE TABLE %s (LIKE outbox INCLUDING ALL); ALTER PUBLICATION %s ADD TABLE %[1]s;", table, publication)
	}
	_, err = conn.Exec(ctx, sql)
	return err
}

func (t *workloadTrial) walferry(ctx context.Context, port int) (*exec.Cmd, error) {
	config := t.viaProxy(t.out.walferryKeys()) + "admin: {listen: \"\"}\ndatabases:\n"
	for _, conn := range t.conns {
		name := conn.Config().Database
		config += fmt.Sprintf("  - {name: %s, slot: %[1]s, publication: %s, dsn: %q, outbox: [{table: %s}]}\n", name, publication,
			strings.Replace(t.pg.DSN(name), fmt.Sprint(t.pg.Port()), fmt.Sprint(port), 1), strings.Join(t.tableNames(), "}, {table: "))
	}
	path, binary := filepath.Join(t.h.bed.dir, t.id+".yaml"), t.h.bed.binary(t.contestant)
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, binary, "run", "--config", path)
	t.h.profile(cmd, t.broker+"-"+t.name+"-"+t.contestant, t.round)
	return cmd, t.h.bed.initialize(ctx, path)
}

func (t *workloadTrial) debezium(ctx context.Context, port int) (*exec.Cmd, error) {
	if _, err := t.conns[0].Exec(ctx, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", t.id); err != nil {
		return nil, err
	}
	dir := filepath.Join(t.h.bed.dir, t.id)
	properties := strings.Replace(debeziumProperties(port, t.id, filepath.Join(dir, "offsets")),
		"debezium.transforms.outbox.route.topic.replacement="+t.id, "", 1)
	return t.h.tools.debezium.command(ctx, dir, properties+t.viaProxy(t.out.debeziumKeys(t.id))+`debezium.sink.rabbitmq.routingKey.source=topic
debezium.source.table.include.list=public.outbox.*
debezium.source.database.dbname=`+t.conns[0].Config().Database+"\n")
}

// observe waits until the contestant has published one event of each database, commits the workload, and times it. The broker had before records.
func (t *workloadTrial) observe(ctx context.Context, b *Burst, before int64) error {
	start := time.Now()
	for _, conn := range t.conns {
		_, err := conn.Exec(ctx, "INSERT INTO outbox VALUES (DEFAULT, $1, 'first', 'Started', '{}')", t.family.name+".0")
		if err != nil {
			return err
		}
	}
	before += int64(len(t.conns))
	records, err := awaitCount(ctx, t.family.count, before, start.Add(5*time.Minute))
	if err != nil || records != before {
		return cmp.Or(err, fmt.Errorf("after the start the broker has %d records, want %d", records, before))
	}
	b.Start = time.Since(start).Seconds()
	for i, conn := range t.conns {
		if _, err := conn.Exec(ctx, "BEGIN;"+t.inserts(i)); err != nil {
			return err
		}
	}
	awaitSample, err := t.watchSample(ctx)
	if err != nil {
		return err
	}
	idle, err := cpuSoFar(t.out)
	if err != nil {
		return err
	}
	start = time.Now()
	for _, conn := range t.conns {
		if _, err := conn.Exec(ctx, "COMMIT"); err != nil {
			return err
		}
	}
	if err := awaitSample(start.Add(t.limit)); err != nil {
		return err
	}
	records, err = awaitCount(ctx, t.family.count, before+t.events, start.Add(t.limit))
	b.Delivered, b.Seconds = records-before, time.Since(start).Seconds()
	if err == nil && (b.Delivered <= 0 || b.Delivered > t.events) {
		err = fmt.Errorf("after %.1f s the broker has %d records, want %d", b.Seconds, b.Delivered, t.events)
	}
	busy, cpuErr := cpuSoFar(t.out)
	b.BrokerCPU = busy.broker - idle.broker
	return errors.Join(err, cpuErr)
}

// inserts returns the statements that write the events of a database.
func (t *workloadTrial) inserts(database int) (sql string) {
	key, topics, tables := "aggregateid", 1, t.tableNames()
	if t.busy > 0 {
		key = fmt.Sprintf("CASE WHEN aggregateid::int %% %d = 0 THEN 'busy' ELSE aggregateid END", t.busy)
	}
	if t.topics {
		topics = t.family.topics
	}
	each := t.events / int64(len(t.conns)*len(tables))
	for i, table := range tables {
		sql += fmt.Sprintf("INSERT INTO %s SELECT id, '%s.' || aggregateid::int %% %d, %s, type, payload FROM notes(0) n, events(%d, %d, n);",
			table, t.family.name, topics, key, int64(database*len(tables)+i)*each, each)
	}
	return sql
}

// watchSample returns a function that waits until the sampled topic has got its share of the events, if there is such a topic.
func (t *workloadTrial) watchSample(ctx context.Context) (await func(deadline time.Time) error, err error) {
	if t.family.sample == nil {
		return func(time.Time) error { return nil }, nil
	}
	before, err := t.family.sample(ctx)
	return func(deadline time.Time) error {
		_, err := awaitCount(ctx, t.family.sample, before+t.events/int64(t.family.topics), deadline)
		return err
	}, err
}

// awaitCount returns how many records the broker has, as soon as that is want or the deadline has passed.
// The more work a count is for the broker, the longer is the pause after it.
func awaitCount(ctx context.Context, count func(context.Context) (int64, error), want int64, deadline time.Time) (int64, error) {
	for {
		asked := time.Now()
		records, err := count(ctx)
		if err != nil || records >= want || time.Now().After(deadline) {
			return records, err
		}
		if err := wait(ctx, min(max(5*time.Millisecond, 3*time.Since(asked)), 200*time.Millisecond)); err != nil {
			return records, err
		}
	}
}
