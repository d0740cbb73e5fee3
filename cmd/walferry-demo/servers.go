package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/testkit/demo"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/servers/download"
)

// place is where a run happens: two servers, and the names of what it makes on them.
type place struct {
	options                // with dsn and brokers filled in
	server  *servers.PG    // nil: the user's
	cluster *kfake.Cluster // nil: the user's, or another broker
	url     string         // of another sink than Kafka
	restart string         // the command that starts the server again, if it is kept
	dsnFile string         // where its connection string is then

	schema      string // of the tables orders and outbox
	slot        string
	publication string
	prefix      string // of logical messages
	topics      string // prefix of topic names

	endpoint receiver.Receiver        // gets the webhooks
	queues   map[string]*queues.Queue // of SQS, by topic

	undo []func(context.Context) error // from the last to the first
}

const partitions = 3

// newPlace starts the servers that o does not give. The caller must leave it, also after an
// error.
func newPlace(ctx context.Context, o options, say func(string, ...any)) (*place, error) {
	// What belongs to nobody else needs no name of its own; the others must never meet
	// what somebody else has, another bridge's outbox above all.
	own := "walferry_demo_" + strings.ToLower(rand.Text()[:8])
	p := &place{
		options: o,
		schema:  own, slot: own, publication: own, prefix: own, topics: own,
	}
	if o.dsn == "" {
		p.schema, p.slot, p.publication, p.prefix = "public", "walferry", "walferry", "outbox"
		if err := p.startPostgres(ctx, say); err != nil {
			return p, err
		}
	}
	if o.polls() {
		p.prefix = ""
	}
	if len(o.brokers) == 0 {
		p.topics = "outbox.event"
		return p, p.startBroker(ctx, say)
	}
	say("kafka     the one given; topic %s", p.topic())
	return p, nil
}

func (p *place) later(undo func(context.Context) error) { p.undo = append(p.undo, undo) }

// topic is the one topic that the order service's events go to.
func (p *place) topic() string { return p.topics + "." + demo.AggregateType }

// furnish makes what the bridge's setup does not make: schema, table of orders, topic.
func (p *place) furnish(ctx context.Context, shop demo.Shop, say func(string, ...any)) error {
	conn, err := pgx.Connect(ctx, p.dsn)
	if err != nil {
		return fmt.Errorf("connect to Postgres: %w", err)
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // every statement is committed by itself
	if p.server == nil {
		if p.polls() {
			say("postgres  the one given; schema %s, and progress of that name in schema walferry_poll", p.schema)
		} else {
			say("postgres  the one given; slot, publication and schema %s", p.slot)
		}
		if !p.keep {
			p.later(p.clearPostgres)
		} else if !p.polls() {
			say("          they are kept: two slots hold WAL back until you drop them")
		}
		if _, err := conn.Exec(ctx, `CREATE SCHEMA `+pgx.Identifier{p.schema}.Sanitize()); err != nil {
			return fmt.Errorf("create schema %s: %w", p.schema, err)
		}
	}
	if err := shop.CreateTable(ctx, conn); err != nil {
		return err
	}
	if p.sink != kafka { // the bridge's setup makes the stream, and a consumer its queue
		return nil
	}
	return p.createTopic(ctx)
}

func (p *place) createTopic(ctx context.Context) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(p.brokers...))
	if err != nil {
		return fmt.Errorf("connect to Kafka: %w", err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	if _, err := kadm.NewClient(client).CreateTopic(ctx, partitions, -1, nil, p.topic()); err != nil {
		return fmt.Errorf("create topic %s: %w", p.topic(), err)
	}
	if !p.keep {
		p.later(p.deleteTopics)
	}
	return nil
}

func (p *place) deleteTopics(ctx context.Context) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(p.brokers...))
	if err != nil {
		return err
	}
	defer client.Close()
	for _, topic := range []string{p.topic(), replayPrefix + p.topic(), p.topics + "-checkpoints"} {
		_, err = kadm.NewClient(client).DeleteTopic(ctx, topic)
		if err != nil && !errors.Is(err, kerr.UnknownTopicOrPartition) {
			return fmt.Errorf("delete topic %s, which is left behind: %w", topic, err)
		}
	}
	return nil
}

// clearPostgres removes what the run has made on a server that goes on.
func (p *place) clearPostgres(ctx context.Context) error {
	conn, err := pgx.Connect(ctx, p.dsn)
	if err == nil {
		defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // every statement is committed by itself
		err = p.dropProgress(ctx, conn)
	}
	if err != nil && p.polls() {
		return fmt.Errorf("schema %s and its progress in schema walferry_poll are left behind, remove them: %w", p.schema, err)
	}
	if err != nil {
		return fmt.Errorf("slots %s and %[1]s_retain, publication %s and schema %s are left behind, drop them: %w", p.slot, p.publication, p.schema, err)
	}
	_, err = conn.Exec(ctx, `DROP PUBLICATION IF EXISTS `+pgx.Identifier{p.publication}.Sanitize())
	if err == nil {
		_, err = conn.Exec(ctx, `DROP SCHEMA IF EXISTS `+pgx.Identifier{p.schema}.Sanitize()+` CASCADE`)
	}
	if err != nil {
		return fmt.Errorf("publication %s and schema %s are left behind, drop them: %w", p.publication, p.schema, err)
	}
	return nil
}

// dropProgress removes the progress of polling, or the slots. It waits for the walsender to leave those.
func (p *place) dropProgress(ctx context.Context, conn *pgx.Conn) error {
	if p.polls() {
		if err := (poll.Entry{Name: p.slot}).Remove(ctx, conn); !errors.Is(err, poll.ErrNotSetUp) {
			return err
		}
		return nil
	}
	retry := time.NewTicker(100 * time.Millisecond)
	defer retry.Stop()
	for {
		_, err := conn.Exec(ctx, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name::text IN ($1, $1 || '_retain')`, p.slot)
		inUse := false
		if e, ok := errors.AsType[*pgconn.PgError](err); ok {
			inUse = e.Code == pgerrcode.ObjectInUse
		}
		if !inUse {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-retry.C:
		}
	}
}

// leave stops and removes what newPlace and furnish made, even when ctx is done.
func (p *place) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	var errs []error
	for len(p.undo) > 0 {
		last := len(p.undo) - 1
		errs = append(errs, p.undo[last](ctx))
		p.undo = p.undo[:last]
	}
	return errors.Join(errs...)
}

// The values of --sink.
const (
	kafka    = "kafka"
	nats     = "nats"
	rabbitMQ = "rabbitmq"
	webhook  = "webhook"
	sqs      = "sqs"
)

// brokerName returns the name of a value of --sink in a sentence, or "" if there is no such broker.
func brokerName(sink string) string {
	return map[string]string{kafka: "Kafka", nats: "NATS JetStream", rabbitMQ: "RabbitMQ", webhook: "an HTTP endpoint", sqs: "an SQS queue"}[sink]
}

// startBroker starts a broker of the demo's own. Its data is never kept.
func (p *place) startBroker(ctx context.Context, say func(string, ...any)) (err error) {
	switch p.sink {
	case nats:
		server, err := servers.NATS(ctx, servers.NATSOptions{Say: func(format string, args ...any) { say("nats      "+format, args...) }})
		if err != nil {
			return err
		}
		p.later(func(context.Context) error { return server.Close() })
		p.url = server.URL()
		say("nats      version %s runs with JetStream, on %s", strings.TrimPrefix(servers.NATSVersion, "v"), server.Nodes[0].Addr())
	case rabbitMQ:
		say("rabbitmq  starting")
		server, err := servers.RabbitMQ(ctx, servers.RabbitOptions{})
		if err != nil {
			return err
		}
		p.later(func(context.Context) error { return server.Close() })
		p.url = server.URL()
		say("rabbitmq  runs, on %s", server.Addr())
	case webhook:
		server := httptest.NewServer(&p.endpoint)
		p.later(func(context.Context) error { server.Close(); return nil })
		p.url = server.URL
		say("webhook   a receiver in this process verifies the signatures, on %s", p.url)
	case sqs:
		return p.startQueues(ctx, say)
	default:
		if p.cluster, err = kfake.NewCluster(kfake.NumBrokers(1)); err != nil {
			return fmt.Errorf("start an in-process Kafka: %w", err)
		}
		p.later(func(context.Context) error { p.cluster.Close(); return nil })
		p.brokers = p.cluster.ListenAddrs()
		say("kafka     in this process, on %s", strings.Join(p.brokers, ","))
	}
	return nil
}

// startQueues starts ElasticMQ, with a queue for the events and one for their replay.
func (p *place) startQueues(ctx context.Context, say func(string, ...any)) error {
	if err := queues.InventLogin(); err != nil {
		return err
	}
	say("sqs       starting ElasticMQ, which stands in for Amazon SQS")
	server, err := servers.ElasticMQ(ctx)
	if err != nil {
		return err
	}
	p.later(func(context.Context) error { return server.Close() })
	p.queues = map[string]*queues.Queue{}
	for topic, name := range map[string]string{p.topic(): "events", replayPrefix + p.topic(): "replays"} {
		if p.queues[topic], err = queues.Create(ctx, server.URL(), name+".fifo"); err != nil {
			return err
		}
	}
	p.url = p.queues[p.topic()].URL
	say("sqs       runs, with the queue %s", p.url)
	return nil
}

// consumer returns a consumer of a topic, which the caller must close. With RabbitMQ it binds the topic's queue.
func (p *place) consumer(ctx context.Context, topic string) (c demo.Consumer, err error) {
	switch p.sink {
	case nats:
		c.Reader, err = demo.ReadNATS(ctx, p.url, topic)
	case rabbitMQ:
		c.Reader, err = demo.ReadRabbitMQ(p.url, topic)
	case webhook:
		c.Reader = demo.ReadEndpoint(&p.endpoint, topic)
	case sqs:
		c.Reader = demo.ReadQueue(p.queues[topic])
	default:
		c.Reader, err = demo.ReadKafka(p.brokers, topic)
	}
	return c, err
}

// bindQueue gives a topic the queue that RabbitMQ needs to take its events. Other brokers need nothing.
func (p *place) bindQueue(ctx context.Context, topic string) error {
	if p.sink != rabbitMQ {
		return nil
	}
	c, err := p.consumer(ctx, topic)
	if err == nil {
		c.Close()
	}
	return err
}

func (o *options) checkChoices() error {
	switch {
	case brokerName(o.sink) == "":
		return errors.New("--sink must be kafka, nats, rabbitmq, webhook or sqs")
	case o.sink != kafka && len(o.brokers) > 0:
		return errors.New("--kafka needs --sink kafka: the demo starts the other brokers itself")
	case o.source != "wal" && !o.polls():
		return errors.New("--source must be wal or poll")
	}
	return nil
}

// startPostgres starts a server of the demo's own. It ends with this process, however that ends, and its data with it,
// unless they are kept.
func (p *place) startPostgres(ctx context.Context, say func(string, ...any)) error {
	say("postgres  starting version 18")
	for _, variable := range os.Environ() { // libpq's variables would change how we connect to it
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PG") {
			if err := os.Unsetenv(name); err != nil {
				return err
			}
		}
	}
	settings := map[string]string{}
	if p.polls() {
		settings["wal_level"] = "replica"
		say("postgres  with wal_level = replica: it has no logical replication")
	}
	server, err := servers.Postgres(ctx, "18", servers.PostgresOptions{
		Settings: settings,
		Fsync:    true,
		Password: rand.Text(), // the port is open to everybody on this machine
		Fetch:    func(ctx context.Context, dir string) error { return download.Postgres(ctx, dir, say) },
	})
	if err != nil {
		return fmt.Errorf("%w; --postgres takes a running server instead", err)
	}
	p.server, p.dsn = server, server.DSN("postgres")
	dir, what, end := filepath.Dir(server.DataDir()), "removed at the end", server.Close
	remove := dir
	if p.keep {
		what, remove, end = "kept", "", func() error { return server.Stop("fast") }
		p.restart, err = server.Keep()
		p.dsnFile = filepath.Join(dir, "dsn")
		err = errors.Join(err, os.WriteFile(p.dsnFile, []byte(p.dsn+"\n"), 0o600))
	}
	dismiss, watchErr := startWatchdog(server.PID(), remove)
	p.later(func(context.Context) error { defer dismiss(); return end() })
	say("postgres  runs, with its data in %s, %s", dir, what)
	return errors.Join(err, watchErr)
}

// watchdog waits for the end of its standard input, then ends process $1 and removes directory $2, if it is not empty.
const watchdog = `read -r _; kill -QUIT "$1"; for _ in 1 2 3 4 5 6 7 8 9 10; do rm -rf "$2" && break; sleep 1; done`

// startWatchdog starts a process that ends the server and removes dir when this process has died without dismissing it:
// the kernel then closes the pipe between them.
func startWatchdog(server int, dir string) (dismiss func(), err error) {
	cmd := exec.Command("/bin/sh", "-c", watchdog, "walferry-demo-watchdog", strconv.Itoa(server), dir)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // what ends our process group does not end it
	if _, err = cmd.StdinPipe(); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return func() {}, fmt.Errorf("start the watchdog: %w", err)
	}
	return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }, nil
}

func (p *place) config() (*config.Config, error) {
	values := map[string]string{
		"DSN": p.dsn, "SLOT": p.slot, "PUBLICATION": p.publication, "SCHEMA": p.schema, "URL": p.url,
		"TOPICS": p.topics, "PREFIX": p.prefix, "BROKERS": strings.Join(p.brokers, ","),
		"RETAIN": fmt.Sprint(1+p.events/250_000, "GiB"), // the replay needs the WAL of the whole run
	}
	source, broker := walConfig, kafkaConfig
	if p.polls() {
		source = pollConfig
	}
	if p.url != "" {
		broker = fmt.Sprintf(otherConfig, p.sink)
	}
	if p.sink == webhook {
		broker += fmt.Sprintf("    secret: %s\n    topics: ['*', '%s*']\n", receiver.Secret, replayPrefix)
	}
	if p.sink == sqs {
		broker = fmt.Sprintf(sqsConfig, p.queues[replayPrefix+p.topic()].URL, replayPrefix)
	}
	return config.Parse("the demo's configuration", []byte(source+broker), func(name string) (string, bool) {
		value, ok := values[name]
		return value, ok
	})
}

// sayKept says where to find what --keep has kept.
func (p *place) sayKept(say func(string, ...any)) {
	if p.polls() {
		say("kept      tables %s.orders and %[1]s.outbox, and the progress %s in schema walferry_poll", p.schema, p.slot)
	} else {
		say("kept      tables %s.orders and %[1]s.outbox, publication %s, slots %s and %[3]s_retain", p.schema, p.publication, p.slot)
	}
	if p.server != nil {
		say("          in the server that this starts again: %s", p.restart)
		say("          its connection string is in %s", p.dsnFile)
	}
	if p.sink == kafka && p.cluster == nil {
		say("          and in Kafka topic %s", p.topic())
	}
}
