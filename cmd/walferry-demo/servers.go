package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/poll"
	"github.com/walferry/walferry/internal/testkit/demo"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/receiver"
	"github.com/walferry/walferry/internal/testkit/servers"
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
